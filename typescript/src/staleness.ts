/**
 * Returns the age in milliseconds of a read that set `stale` or `maxStaleness`, or `undefined` if the server does not know it.
 * Pass the headers that the call's `onHeader` option receives.
 */
export function stalenessMs(headers: Headers): number | undefined {
  const value = headers.get("Carillon-Staleness-Ms");
  return value !== null && /^\d+$/.test(value) ? Number(value) : undefined;
}
