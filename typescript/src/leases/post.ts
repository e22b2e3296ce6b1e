import { constants, type ClientHttp2Stream } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Http2SessionManager } from "@connectrpc/connect-node";
import { errorFromJsonBytes, validateResponse } from "@connectrpc/connect/protocol-connect";
import type { Call, HeaderList, Response } from "./protocol.js";

const contentType = "application/proto";

/**
 * Makes a call in the Connect protocol on an open session. Connect's own transport costs more than the short jobs of an exchange do.
 * This does not diagnose broken connections, since a failed exchange is repeated as other calls.
 */
export async function post(
  session: Http2SessionManager,
  { url, header, body, timeoutMs }: Call,
  maxBytes: number,
  signal: AbortSignal,
): Promise<Pick<Response, "header" | "trailer" | "body">> {
  const protocol = { "content-type": contentType, "connect-protocol-version": "1", "connect-timeout-ms": timeoutMs };
  const headers = { "user-agent": "carillon-typescript", ...Object.fromEntries(header), ...protocol };
  const received: HeaderList = [];
  const chunks: Buffer[] = [];
  let [status, size, isExpected] = [0, 0, false];
  let timer: ReturnType<typeof setTimeout> | undefined;

  const opened = session.request("POST", url.slice(session.authority.length), headers, {});
  try {
    await new Promise<void>((resolve, reject) => {
      const broken = (cause: unknown) => reject(ConnectError.from(cause, Code.Unavailable));
      const send = (stream: ClientHttp2Stream) => {
        stream.on("response", ({ ":status": code = 0, ...fields }) => {
          [status, isExpected] = [code, code === 200 && fields["content-type"] === contentType];
          Object.entries(fields).forEach(([name, value]) => received.push([name, String(value)]));
        });
        stream.on("data", (chunk: Buffer) => {
          session.notifyResponseByteRead(stream);
          return (size += chunk.length) <= maxBytes ? chunks.push(chunk) : reject(new ConnectError("the response is too large", Code.ResourceExhausted));
        });
        stream.on("close", () => (status && !stream.rstCode && stream.readableEnded ? resolve() : broken("the stream was reset")));
        stream.on("error", broken).end(body);
      };
      opened.then(send).catch(broken);
      signal.onabort = () => reject(ConnectError.from(signal.reason));
      timer = setTimeout(() => reject(new ConnectError("the operation timed out", Code.DeadlineExceeded)), timeoutMs);
    });
  } catch (error) {
    opened.then((stream) => stream.close(constants.NGHTTP2_CANCEL)).catch(() => {});
    throw error;
  } finally {
    clearTimeout(timer);
  }

  const response = new Uint8Array(Buffer.concat(chunks));
  const failed = isExpected ? undefined : validateResponse("unary", true, status, new Headers(received)).unaryError;
  if (failed) {
    throw errorFromJsonBytes(response, received, failed);
  }
  return { header: received, trailer: [], body: response };
}
