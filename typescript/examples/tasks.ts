// tasks.ts: a module whose default export is a handler.
import { route } from "@carillon-scheduler/client";
import { sendMail } from "./mail.js";

export default route(sendMail.handle(({ to }) => `sent to ${to}`));
