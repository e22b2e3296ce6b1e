import assert from "node:assert/strict";
import { test } from "node:test";
import { Code } from "@connectrpc/connect";
import { fieldOf } from "../src/header.js";
import { encodeFields, encodeRequest, ResponseParser } from "../src/http1/wire.js";

const ok = "HTTP/1.1 200 OK\r\n";
const chunked = `${ok}Transfer-Encoding: Chunked\r\n\r\n`;
/** A body that looks like the protocol around it. */
const body = "0\r\n\r\nHTTP/1.1\x00\xff";

/** Parses a response that arrives in parts, and checks that only the last one completes it. */
function parse(parts: string[], maxBodyBytes = 100) {
  const parser = new ResponseParser(maxBodyBytes);
  const results = parts.map((part) => parser.push(Buffer.from(part, "latin1")));
  assert.deepEqual(results.slice(0, -1).filter(Boolean), []);
  const response = results.at(-1);
  return response && { ...response, body: Buffer.from(response.body).toString("latin1") };
}

for (const [name, text] of Object.entries({
  "a content length": `${ok}Content-Length: 15\r\n\r\n${body}`,
  chunks: `${chunked}A;name=value\r\n${body.slice(0, 10)}\r\n05\r\n${body.slice(10)}\r\n0\r\n\r\n`,
  trailers: `${chunked}f\r\n${body}\r\n0\r\nServer-Timing: total\r\n\r\n`,
  "an informational response": `HTTP/1.1 103 Early Hints\r\nLink: </>\r\n\r\nHTTP/1.1 200\r\ncontent-length:15\r\n\r\n${body}`,
})) {
  test(`a response with ${name} may be split anywhere`, () => {
    const whole = parse([text]);
    assert.deepEqual([whole?.status, whole?.body, whole?.isReusable], [200, body, true]);
    assert.deepEqual(parse([...text]), whole);
    for (let i = 1; i < text.length; i++) {
      assert.deepEqual(parse([text.slice(0, i), text.slice(i)]), whole, `at byte ${i}`);
    }
  });
}

test("repeated headers are kept in order", () => {
  const { header } = parse([`${ok}Warning: a: b\r\nContent-Length: 0\r\nWARNING:  c \r\n\r\n`])!;
  assert.equal(fieldOf(header, "warning"), "a: b, c");
});

test("a connection is not reusable if the server will close it, or has sent more than the response", () => {
  assert.equal(parse([`${ok}Connection: TE\r\nConnection: Close\r\nContent-Length: 0\r\n\r\n`])?.isReusable, false);
  assert.equal(parse([`${ok}Content-Length: 1\r\n\r\nab`])?.isReusable, false);
});

test("a body over the limit is rejected before it is read", () => {
  assert.equal(parse([`${ok}Content-Length: 3\r\n\r\nabc`], 3)?.body, "abc");
  for (const text of [`${ok}Content-Length: 4\r\n\r\n`, `${chunked}2\r\nab\r\n2\r\n`, `${chunked}${"f".repeat(400)}\r\n`]) {
    assert.throws(() => parse([text], 3), { code: Code.ResourceExhausted });
  }
});

for (const [name, text] of Object.entries({
  "another protocol": "SSH-2.0\r\n\r\n",
  "a status of four digits": "HTTP/1.1 2000\r\nContent-Length: 0\r\n\r\n",
  "a header without a name": `${ok}text\r\nContent-Length: 0\r\n\r\n`,
  "endless headers": `${ok}${"Name: value\r\n".repeat(6000)}`,
  "no length": `${ok}\r\n`,
  "a negative length": `${ok}Content-Length: -1\r\n\r\n`,
  "two lengths": `${ok}Content-Length: 0\r\nContent-Length: 1\r\n\r\n`,
  "an unknown transfer encoding": `${ok}Transfer-Encoding: gzip, chunked\r\nContent-Length: 0\r\n\r\n`,
  "a chunk size that is no number": `${chunked}0z\r\n\r\n`,
  "a chunk that exceeds its size": `${chunked}1\r\nab\r\n0\r\n\r\n`,
})) {
  test(`a response with ${name} is rejected`, () => {
    assert.throws(() => parse([text]), { code: Code.Unavailable, message: /malformed/ });
  });
}

test("a request has the length of its body, whatever its headers say", () => {
  const fields = Object.entries({ "content-length": "9", "transfer-encoding": "chunked", team: "café" });
  const request = encodeRequest("/path", encodeFields(fields), Buffer.from("ab"));
  assert.equal(request.toString("latin1"), "POST /path HTTP/1.1\r\ncontent-length: 2\r\nteam: café\r\n\r\nab");
});

test("a header with a line break or a control character is rejected, and its value is not quoted", () => {
  for (const character of ["\r\n", "\n", "\r", "\0", "\u010a"]) {
    const encode = (name: string, value: string) => () => encodeFields([[name, value]]);
    assert.throws(encode("team", `secret${character}b`), { rawMessage: 'the header "team" contains a character that HTTP does not allow' });
    assert.throws(encode(`a${character}b`, "value"), { code: Code.Internal });
  }
});
