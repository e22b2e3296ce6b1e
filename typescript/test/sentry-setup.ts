// Sets up Sentry with its default integrations, as an application's instrument.js does.
import * as Sentry from "@sentry/node";

Sentry.init({ dsn: `http://key@${process.env.COLLECTOR!}/1` });
