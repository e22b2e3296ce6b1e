/** Tests extend these, so that they do not depend on the machine's speed. */
export const timing = {
  /** The default of the option. */
  killAfterMs: 1000,
  /** How long a child has to send its telemetry, as before it exits. */
  flushMs: 5000,
  /** How long a child that is being killed has to run its listeners for "exit". */
  listenersMs: 250,
  /** How long a killed child may take to end. */
  exitMs: 1000,
};
