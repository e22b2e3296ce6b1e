/** Random text. It is generated in bulk, because a call of the generator costs far more than the bytes of one key. */

const poolLength = 1024;

/** Returns a function that returns a number of random characters, at most 1,024, from an alphabet of ASCII characters. */
export function randomText(alphabet: string): (length: number) => string {
  let pool = "";
  let used = 0;
  return (length) => {
    if (used + length > pool.length) {
      const bytes = crypto.getRandomValues(new Uint8Array(poolLength));
      pool = new TextDecoder().decode(bytes.map((byte) => alphabet.charCodeAt(byte % alphabet.length)));
      used = 0;
    }
    used += length;
    return pool.slice(used - length, used);
  };
}
