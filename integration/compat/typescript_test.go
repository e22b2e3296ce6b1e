//go:build compat

package main

import (
	"bytes"
	"slices"
	"testing"
)

const releasedDeclarations = `
export interface Options { name: string; retries?: number; delay?: number; mode?: "a" | "b"; limits?: { bytes?: number; rows?: number } }
export interface Receipt { id: string; count: number; note?: string; cancel(reason: string): void }
export interface Adapter { run(sql: string): Promise<number> }
export type Listener = (receipt: Receipt) => void;
export type Reason = "lost" | "cancelled";
export type Boxed<T> = { value: T };
type Hidden = symbol | undefined;
export type Visible<T> = T extends string ? T : { [K in keyof T as T[K] extends Hidden ? never : K]: Visible<T[K]> };
export declare enum Level { Info = 1, Warn = 2 }
export declare class Failed extends RangeError {}
export declare class Plain { size: number }
export declare class Base { constructor(name: string, size?: number); static create(): Base }
export declare class Queue<Item> {
  #private;
  title: string;
  label: string;
  weight: number | string;
  readonly reason: Reason;
  get depth(): number;
  private cache;
  protected hook(item: Item): void;
  protected limit: number;
  visible(): void;
  bound(): void;
  push(item: Item, priority: number | string): Receipt;
  pop(waitMs?: number): Promise<Item>;
  peek<Key>(key: Key, fallback: Item): Item;
  find(id: string): Item;
  find(ids: string[]): Item[];
}
export declare function open(address: string, options?: Options, listener?: Listener): Queue<string>;
export declare function close(queue: Queue<string>, force?: boolean): Promise<void>;
export declare function wait(options?: { timeoutMs?: number; pollMs?: number }): number;
export declare function each(visit: (id: string) => void): void;
export declare function install(adapter: Adapter): void;
export declare function version(): string;
interface Functions { once(key: string | number): void }
export declare const sql: Functions;
`

// typeScriptTree returns a package whose source and whose built declarations are the same text.
func typeScriptTree(declarations string) files {
	const index = `export * from "./api.js";` + "\n" + `export { Tool } from "./tool.js";` + "\n"
	contents := files{"typescript/package.json": `{"exports": {".": {"default": "./dist/src/index.js"}}}`}
	for name, text := range (files{"index": index, "api": declarations + "export {};\n", "tool": "export declare class Tool {}\n"}) {
		contents["typescript/src/"+name+".ts"] = text
		contents["typescript/dist/src/"+name+".d.ts"] = text
	}
	return contents
}

func TestToolsLetTypeScriptSignaturesOnlyGrow(t *testing.T) {
	t.Parallel()
	released := typeScriptTree(releasedDeclarations)
	expect := recordSurface(t, typeScriptSignaturesFile, released)

	expect(edited(t, released,
		"name: string; retries?: number;", "name?: string; retries?: number | string; strict?: boolean;",
		`"a" | "b"`, `"a" | "b" | "c"`,
		"rows?: number", "rows?: number; keys?: number",
		"note?: string;", "note: string; retry(): void;",
		"cancel(reason: string)", "cancel(reason?: string, at?: Date)",
		"Promise<number> }", "Promise<number>; close?(): void }",
		"(receipt: Receipt) => void", "(receipt: Receipt, attempt: number) => void",
		`"lost" | "cancelled"`, `"lost"`,
		"Boxed<T>", "Boxed<T, Tag = unknown>",
		"Warn = 2", "Warn = 2, Error = 3",
		"class Failed extends RangeError {}", "class Root extends RangeError {}\nexport declare class Failed extends Root {}",
		"name: string, size?: number", "name: string | URL, size?: number, strict?: boolean",
		"readonly reason", "reason",
		"get depth(): number;", "get depth(): number; set depth(value: number); clear(): void;",
		"private cache;", "",
		"protected limit", "limit",
		"hook(item: Item)", "hook(item: Item, index?: number)",
		"peek<Key>(key: Key", "peek<Name>(name: Name",
		"find(id: string): Item;", "find(id: number): Item; find(id: string): Item;",
		"open(address: string,", "open(addresses: string | string[],",
		"pollMs?: number", "pollMs?: number; signal?: AbortSignal",
		"(id: string) => void", "(id: string, index: number) => void",
		"version(): string", `version(): "1"`,
		"Functions", "SqlFunctions",
	))

	broken, want := released, []string(nil)
	for _, change := range []struct{ from, to, report string }{
		{"retries?: number;", "retries: number;", "Options.retries: was number | undefined, is number"},
		{"delay?: number;", "tenant: string;", "Options.delay: removed"},
		{"", "", "Options.tenant: is new and required"},
		{`"a" | "b"`, `"a"`, "Options.mode: was"},
		{"; rows?: number", "", "Options.limits.rows: removed"},
		{"count: number", "count?: number", "Receipt.count: was number, is number | undefined"},
		{"note?: string", "readonly note?: string", "Receipt.note: was writable, is read-only"},
		{"cancel(reason: string)", `cancel(reason: "late")`, "Receipt.cancel: was"},
		{"Promise<number> }", "Promise<number>; close(): void }", "Adapter.close: is new and required"},
		{"(receipt: Receipt) => void", "(receipt: Receipt) => boolean", "Listener: was"},
		{`"lost" | "cancelled"`, `"lost" | "cancelled" | "late"`, "Reason: was"},
		{"Boxed<T>", "Boxed<T, Tag>", "Boxed: Generic type"},
		{"symbol | undefined", "number | undefined", "Visible: was"},
		{"Warn = 2", "Warn = 3", "Level.Warn: was 2, is 3"},
		{"extends RangeError", "extends Error", "Failed: no longer extends RangeError"},
		{"Plain { size", "Plain { #private; size", "Plain: has a private member"},
		{"name: string, size?: number", `name: "a", size: number`, "Base constructor(name): was"},
		{"", "", "Base constructor(size): was optional, is required"},
		{"static create(): Base", "", "Base.create: removed"},
		{"title: string", "readonly title: string", "Queue.title: was writable, is read-only"},
		{"label: string", "get label(): string", "Queue.label: was a property, is an accessor"},
		{"weight: number | string", "weight: number", "Queue.weight: was"},
		{"protected hook(item: Item): void;", "", "Queue.hook: removed"},
		{"protected limit", "private limit", "Queue.limit: was protected, is private"},
		{"visible()", "protected visible()", "Queue.visible: was public, is protected"},
		{"bound(): void", "bound: () => void", "Queue.bound: was a method, is a property"},
		{"priority: number | string", "priority: number", "Queue.push: was"},
		{"Promise<Item>", "Promise<Item | undefined>", "Queue.pop: was"},
		{"key: Key, fallback: Item", "key: Key", "Queue.peek(fallback): removed"},
		{"find(ids: string[]): Item[];", "", "Queue.find: was"},
		{"address: string,", "address: URL,", "open: was"},
		{"force?: boolean", "force: boolean | undefined", "close(force): was optional, is required"},
		{"; pollMs?: number", "", "wait(options).pollMs: removed"},
		{"(id: string) => void", "(id: string | number) => void", "each: was"},
		{"export declare function version(): string;", "", "version: removed from ."},
		{"key: string | number", "key: string", "sql.once: was"},
		{"export { Tool }", "export type { Tool }", "Tool: is only a type in ."},
	} {
		if change.from != "" { // Otherwise the previous change causes this report too.
			broken = edited(t, broken, change.from, change.to)
		}
		want = append(want, change.report)
	}
	expect(broken, want...)
}

func TestToolsReportEachTypeScriptChangeUnderItsRelease(t *testing.T) {
	t.Parallel()
	const header = "// entry . index.d.ts\n// file index.d.ts\n"
	testdata := newTree(t, files{
		"a/" + typeScriptSignaturesFile: header + "export declare function kept(): void;\nexport declare function gone(): void;\n",
		"b/" + typeScriptSignaturesFile: header + "export declare function kept(): void;\n",
		"c/" + typeScriptSignaturesFile: header + "export declare function kept(name: Unknown): void;\n",
	}).dir
	current := newTree(t, typeScriptTree("export declare function kept(name?: string): void;\n"))
	only := []surface{surfaceOf(typeScriptSignaturesFile)}
	var out bytes.Buffer
	err := checkReleases(t.Context(), current, only, testdata, &out)
	want := []string{
		"release a", "FAIL  TypeScript signatures", "      gone: removed from .",
		"release b", "ok    TypeScript signatures",
		"release c", "FAIL  TypeScript signatures", "      kept: Cannot find name 'Unknown'.",
	}
	if err == nil || !slices.Equal(lines(out.Bytes()), want) {
		t.Errorf("the check returned %v:\n%s", err, &out)
	}
}
