/** Runs the application's interceptors and its token function before a call is sent. It is for Node.js. */
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextValues, type Interceptor, type UnaryResponse } from "@connectrpc/connect";
import type { Authorization } from "./auth.js";
import type { Call } from "./call.js";

export type Send = (call: Call) => Promise<UnaryResponse>;

export class Interception {
  readonly #interceptors: Interceptor[];
  readonly #authorization: Authorization | undefined;
  /** Whether a call is sent at once, because none of the application's code runs. */
  readonly isImmediate: boolean;

  constructor(interceptors: Interceptor[], authorization: Authorization | undefined) {
    this.#interceptors = interceptors;
    this.#authorization = authorization;
    this.isImmediate = interceptors.length === 0 && typeof authorization !== "function";
  }

  run(call: Call, send: Send): Promise<UnaryResponse> {
    return this.isImmediate ? send(authorize(call, this.#authorization as string | undefined)) : this.#runWithTimeout(call, send);
  }

  /** Unlike Connect's own, this timeout ends when the request is sent, so that a blocked event loop cannot trigger it afterwards. */
  async #runWithTimeout(call: Call, send: Send): Promise<UnaryResponse> {
    const control = new AbortController();
    const abort = () => control.abort(ConnectError.from(call.signal?.reason, Code.Canceled));
    const expire = () => control.abort(new ConnectError("the operation timed out", Code.DeadlineExceeded));
    const timer = call.timeoutMs ? setTimeout(expire, call.timeoutMs) : undefined;
    // The token is added last, so that an interceptor that logs requests does not see it.
    const last: Send = async (sent) => {
      const value = typeof this.#authorization === "function" ? await this.#authorization(sent.signal!) : this.#authorization;
      clearTimeout(timer);
      return send(authorize(sent, value));
    };
    call.signal?.addEventListener("abort", abort);
    try {
      call.signal?.throwIfAborted();
      const linked = { ...call, signal: control.signal };
      return await (this.#interceptors.length === 0 ? last(linked) : intercept(this.#interceptors, linked, last));
    } catch (error) {
      throw ConnectError.from(control.signal.reason ?? error);
    } finally {
      clearTimeout(timer);
      call.signal?.removeEventListener("abort", abort);
    }
  }
}

function authorize(call: Call, value: string | undefined): Call {
  return value ? { ...call, header: [...call.header.filter(([name]) => name !== "authorization"), ["authorization", value]] } : call;
}

/** Converts a call to the form that Connect gives to interceptors, and back. */
function intercept(interceptors: Interceptor[], call: Call & { signal: AbortSignal }, send: Send): Promise<UnaryResponse> {
  const { method, url, message, signal, timeoutMs, contextValues = createContextValues() } = call;
  const service = method.parent;
  const last: ReturnType<Interceptor> = async ({ url, header, message, signal, contextValues }) => {
    const sent = { method, url, header: [...header], message: create(method.input, message as never), timeoutMs, signal, contextValues };
    const response = await send(sent);
    // An interceptor may copy the response, which must therefore have no getters.
    return { stream: false, service, method, message: response.message, header: response.header, trailer: response.trailer };
  };
  const first = interceptors.reduceRight((next, wrap) => wrap(next), last);
  const header = new Headers(call.header);
  return first({
    stream: false,
    service,
    method,
    requestMethod: "POST",
    url,
    header,
    contextValues,
    message,
    signal,
  }) as Promise<UnaryResponse>;
}
