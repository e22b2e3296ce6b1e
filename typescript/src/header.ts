/** Headers as plain lists. A `Headers` object takes about as much CPU time as the rest of a small call, so one is made only on demand. */
import type { DescMethodUnary, Message } from "@bufbuild/protobuf";
import type { UnaryResponse } from "@connectrpc/connect";

/** The names are in lower case. */
export type HeaderList = [string, string][];

export type ReadableHeader = Pick<Headers, "get">;

/** Returns the values of a field, separated by commas, or "" if there is none. The name must be in lower case. */
export function fieldOf(header: HeaderList, name: string): string {
  let joined = "";
  for (const field of header) {
    if (field[0] === name) {
      joined = joined ? `${joined}, ${field[1]}` : field[1];
    }
  }
  return joined;
}

/** A response whose `header` and `trailer` are made when they are first read. */
export class LazyResponse implements UnaryResponse {
  readonly stream = false;
  readonly service: UnaryResponse["service"];
  readonly #fields: { header: HeaderList; trailer: HeaderList };
  #header: Headers | undefined;
  #trailer: Headers | undefined;

  constructor(
    readonly method: DescMethodUnary,
    readonly message: Message,
    fields: { header: HeaderList; trailer: HeaderList },
  ) {
    this.service = method.parent;
    this.#fields = fields;
  }

  get header(): Headers {
    return (this.#header ??= new Headers(this.#fields.header));
  }

  get trailer(): Headers {
    return (this.#trailer ??= new Headers(this.#fields.trailer));
  }

  get(name: string): string | null {
    return fieldOf(this.#fields.header, name.toLowerCase()) || null;
  }
}

/** Returns the cheapest way to read the headers of a response. */
export function headerOf(response: UnaryResponse): ReadableHeader {
  return response instanceof LazyResponse ? response : response.header;
}
