/** Milliseconds on the system's monotonic clock, which all processes of a trial share. */
export const now = () => Number(process.hrtime.bigint() / 1000n) / 1000;
