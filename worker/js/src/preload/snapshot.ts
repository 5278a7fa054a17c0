// Copies the arguments of an operation that is sent later, because the application may change them meanwhile.

/** An estimate of the memory that any value takes. */
const VALUE_BYTES = 32;

/** The copy has the same encoding as `original`. Dates, sets and maps keep their types, for a parser's replacer. */
export function snapshot<T>(original: T): { copy: T; bytes: number } {
  let bytes = 0;
  const copyOf = (value: unknown): unknown => {
    bytes += VALUE_BYTES + (typeof value === "string" ? value.length : 0);
    if (typeof value !== "object" || value === null) return value;
    if (value instanceof ArrayBuffer) return copyOf(new Uint8Array(value));
    if (ArrayBuffer.isView(value)) {
      bytes += value.byteLength;
      return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
    }
    if (value instanceof Date) return new Date(value);
    const data: unknown = "toJSON" in value && typeof value.toJSON === "function" ? value.toJSON() : value;
    if (typeof data !== "object" || data === null) return copyOf(data);
    if (Array.isArray(data)) return data.map(copyOf);
    if (data instanceof Set) return new Set(Array.from(data, copyOf));
    if (data instanceof Map) return new Map(Array.from(data, copyOf) as [unknown, unknown][]);
    return Object.fromEntries(copyOf(Object.entries(data)) as [string, unknown][]);
  };
  return { copy: copyOf(original) as T, bytes };
}
