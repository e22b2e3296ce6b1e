/** One try of a call on its way to a node, before and after it is encoded. It is for Node.js. */
import { fromBinary, toBinary, type DescMethodUnary, type Message } from "@bufbuild/protobuf";
import { Code, ConnectError, type ContextValues, type Transport, type UnaryResponse } from "@connectrpc/connect";
import { isSafeToRetry } from "./facts.js";
import { LazyResponse, type HeaderList } from "./header.js";
import { healthCheck } from "./nodes.js";
import { tryMs } from "./retry.js";

export interface Call {
  method: DescMethodUnary;
  url: string;
  header: HeaderList;
  message: Message;
  timeoutMs: number | undefined;
  signal: AbortSignal | undefined;
  contextValues?: ContextValues;
}

/** It is plain data, so that it can be passed to another thread. */
export interface EncodedRequest {
  url: string;
  header: HeaderList;
  body: Uint8Array;
  timeoutMs: number | undefined;
  /** Whether the call may use a connection without pings, whose loss only the call's timeout reveals. */
  isBrief: boolean;
}

export interface EncodedResponse {
  header: HeaderList;
  trailer: HeaderList;
  body: Uint8Array;
}

/** The longest timeout of a brief call. It includes the calls that wait at the server for up to a second. */
const briefMs = tryMs + 1000;

export function urlOf(baseUrl: string, method: DescMethodUnary): string {
  return `${baseUrl}/${method.parent.typeName}/${method.name}`;
}

export function encodeCall({ method, url, header, message, timeoutMs }: Call): EncodedRequest {
  // A health check must examine the connection on which long polls wait.
  const isBrief = timeoutMs !== undefined && timeoutMs <= briefMs && method !== healthCheck && isSafeToRetry(method, message);
  try {
    return { url, header, body: toBinary(method.input, message), timeoutMs, isBrief };
  } catch (error) {
    throw ConnectError.from(error, Code.Internal);
  }
}

export function decodeResponse(method: DescMethodUnary, response: EncodedResponse): UnaryResponse {
  try {
    return new LazyResponse(method, fromBinary(method.output, response.body), response);
  } catch (error) {
    throw ConnectError.from(error, Code.Internal);
  }
}

/** Returns a transport that has only unary calls, as the API does. */
export function unaryTransport(unary: (...args: Parameters<Transport["unary"]>) => Promise<UnaryResponse>): Transport {
  return {
    unary: unary as Transport["unary"],
    stream: () => Promise.reject(new ConnectError("the API has no streams", Code.Unimplemented)),
  };
}
