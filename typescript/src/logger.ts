/** Adapts loggers that would lose parts of a call such as `console.warn(message, { execution, error })`. */
import { errorText, stackOf } from "./outcome.js";
import type { Logger } from "./platform.js";

type Fields = Record<string, unknown>;

/** Returns a logger that takes a message and then its fields, as the console does. */
export function adaptLogger(logger: Logger): Logger {
  if (isPino(logger)) {
    return adapted((level, message, fields) => logger[level](fields, message));
  }
  return isWinston(logger) ? adapted((level, message, fields) => logger[level](message, fields)) : logger;
}

/** pino takes the fields first, and ignores those that follow the message. The loggers of NestJS and AdonisJS wrap it, and do the same. */
function isPino(logger: Logger): boolean {
  const { logger: ofNest, pino: ofAdonis } = Object(logger) as Fields;
  const isDirect = (value: unknown) => Symbol.for("pino.serializers") in Object(value);
  // An adapter that a program has written for itself may keep pino in such a property too, but lacks these methods.
  return isDirect(logger) || (isDirect(ofNest) && "setContext" in logger) || (isDirect(ofAdonis) && "ifLevelEnabled" in logger);
}

function isWinston(logger: Logger): boolean {
  return ["transports", "format", "levels"].every((name) => name in Object(logger));
}

function adapted(write: (level: keyof Logger, message: string, fields: Fields) => void): Logger {
  const method = (level: keyof Logger) => (message: string, fields: Fields = {}) => write(level, message, withErrorAsText(fields));
  return { info: method("info"), warn: method("warn"), error: method("error") };
}

/** The JSON form of an error lacks its message. As text, the field also has the same type in every line, which log stores require. */
function withErrorAsText(fields: Fields): Fields {
  const { error } = fields;
  return error instanceof Error ? { ...fields, error: errorText(error), stack: stackOf(error) } : fields;
}
