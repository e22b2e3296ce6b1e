// The worker of unruly-program.ts, in a process that seems to have run for an hour before it.
const bigint = process.hrtime.bigint.bind(process.hrtime);
process.hrtime.bigint = () => bigint() + 3_600_000_000_000n;
await import("./unruly-program.js");
