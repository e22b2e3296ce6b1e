import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { gunzipSync } from "node:zlib";
import { eventually } from "./server.js";

export interface SentryEvent {
  exception: { values: { type: string; value: string; stacktrace?: { frames: { filename: string }[] } }[] };
  tags?: Record<string, string>;
  breadcrumbs?: { message?: string }[];
}

export interface Span {
  name: string;
  traceId: string;
  spanId: string;
  parentSpanId?: string;
  traceState?: string;
}

/** Receives Sentry's envelopes and OpenTelemetry's spans on loopback, until the test ends. */
export class Collector {
  readonly events: SentryEvent[] = [];
  readonly spans: Span[] = [];
  host = "";

  static async start(t: { after(fn: () => void): void }): Promise<Collector> {
    const collector = new Collector();
    const server = createServer((request, response) => {
      const receive = (body: Buffer) => {
        collector.#receive(request.url!, (request.headers["content-encoding"] === "gzip" ? gunzipSync(body) : body).toString());
        response.end("{}");
      };
      buffer(request).then(receive, () => response.destroy());
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    collector.host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    return collector;
  }

  /** Waits for the span with a name. */
  async span(name: string): Promise<Span> {
    const find = () => this.spans.find((span) => span.name === name);
    await eventually(() => find() !== undefined, () => `${name} is among ${this.spans.map((span) => span.name).join()}`);
    return find()!;
  }

  #receive(path: string, body: string): void {
    if (path === "/v1/traces") {
      const { resourceSpans } = JSON.parse(body) as { resourceSpans: { scopeSpans: { spans: Span[] }[] }[] };
      this.spans.push(...resourceSpans.flatMap(({ scopeSpans }) => scopeSpans).flatMap(({ spans }) => spans));
    } else {
      const items = body.trim().split("\n").map((line) => JSON.parse(line) as object);
      this.events.push(...items.filter((item): item is SentryEvent => "exception" in item));
    }
  }
}
