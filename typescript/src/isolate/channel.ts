/** Encodes the messages between a worker and a child process, where the runtime's own encoding does not work. */
import { deserialize, serialize } from "node:v8";

/** Deno crashes when it receives an empty typed array, such as the payload of a job without one. */
export function wrapMessage(message: object): object {
  return process.versions.deno ? { carillon: "wrapped", bytes: serialize(message) } : message;
}

export function unwrapMessage<Message>(message: Message): Message {
  const { carillon, bytes } = Object(message) as { carillon?: string; bytes: Uint8Array };
  return carillon === "wrapped" ? (deserialize(bytes) as Message) : message;
}
