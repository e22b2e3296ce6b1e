/** Checks of numeric options. They throw a RangeError that names the field. */

export function whole(field: string, value: number, least: number, most: number): void {
  within(field, value, least, most);
  if (!Number.isInteger(value)) {
    throw new RangeError(`${field}: want a whole number, is ${value}`);
  }
}

export function within(field: string, value: number, least: number, most: number): void {
  if (!(value >= least && value <= most)) {
    throw new RangeError(`${field}: want ${least} to ${most}, is ${value}`);
  }
}
