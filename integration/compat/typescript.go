package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	exportDeclaration = regexp.MustCompile(`(?m)^export (?:abstract |async )?(?:class|const|enum|function|interface|let|type) (\w+)`)
	exportList        = regexp.MustCompile(`(?m)^export (?:type )?\{([^}]*)\}`)
	exportAll         = regexp.MustCompile(`(?m)^export \* from "([^"]+)"`)
)

const typeScriptSignaturesFile = "typescript-signatures.txt"

func recordTypeScriptSignatures(ctx context.Context, t *tree, baseline string) error {
	out, err := typeScriptSignatures(ctx, t, "record")
	if err != nil {
		return err
	}
	return os.WriteFile(baseline, out, 0o644)
}

func compareTypeScriptSignatures(ctx context.Context, t *tree, baseline string) ([]string, error) {
	return t.compareAtOnce(baseline, []string{typeScriptSignaturesFile}, func(baselines []string) ([]byte, error) {
		return typeScriptSignatures(ctx, t, "check", baselines...)
	})
}

// typeScriptSignatures runs the program in typescript/compat on the tree. make build-ts compiles it.
func typeScriptSignatures(ctx context.Context, t *tree, command string, baselines ...string) ([]byte, error) {
	program := filepath.Join(t.repo, "typescript/dist/compat/main.js")
	if _, err := os.Stat(program); err != nil {
		return nil, fmt.Errorf("run make build-ts first: %w", err)
	}
	return output(ctx, "", "node", append([]string{program, command, filepath.Join(t.dir, "typescript")}, baselines...)...)
}

// listTypeScript lists the names that each entry point of the TypeScript package exports. It reads the source, so it does not
// need Node.js.
func listTypeScript(_ context.Context, t *tree) ([]string, error) {
	root := filepath.Join(t.dir, "typescript")
	text, err := os.ReadFile(filepath.Join(root, "package.json"))
	if err != nil {
		return nil, err
	}
	var manifest struct {
		Name    string
		Exports map[string]struct{ Default string }
	}
	if err := json.Unmarshal(text, &manifest); err != nil {
		return nil, fmt.Errorf("decode package.json: %w", err)
	}
	var items []string
	for entry, target := range manifest.Exports {
		names, err := exportedNames(filepath.Join(root, strings.TrimPrefix(target.Default, "./dist/")), map[string]bool{})
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			items = append(items, manifest.Name+strings.TrimPrefix(entry, ".")+" "+name)
		}
	}
	return items, nil
}

// exportedNames returns the exports of a module, which is named by its .js file, and of the modules that it re-exports.
func exportedNames(module string, visited map[string]bool) ([]string, error) {
	if visited[module] {
		return nil, nil
	}
	visited[module] = true
	text, err := os.ReadFile(strings.TrimSuffix(module, ".js") + ".ts")
	if err != nil {
		return nil, err
	}
	source := string(text)
	var names []string
	for _, match := range exportDeclaration.FindAllStringSubmatch(source, -1) {
		names = append(names, match[1])
	}
	for _, match := range exportList.FindAllStringSubmatch(source, -1) {
		for item := range strings.SplitSeq(match[1], ",") {
			// The exported name is the last word of "a", "type A" and "a as b".
			if words := strings.Fields(item); len(words) > 0 {
				names = append(names, words[len(words)-1])
			}
		}
	}
	for _, match := range exportAll.FindAllStringSubmatch(source, -1) {
		from := match[1]
		// Generated modules are not committed. Their names come from the schemas, which buf breaking covers.
		if strings.HasPrefix(from, "./gen/") || !strings.HasPrefix(from, ".") {
			names = append(names, "* from "+from)
			continue
		}
		more, err := exportedNames(filepath.Join(filepath.Dir(module), from), visited)
		if err != nil {
			return nil, err
		}
		names = append(names, more...)
	}
	return names, nil
}
