// Decides whether a series of samples is flat.

/** Growth below this share of a series' median is noise. */
const NOISE_SHARE = 0.05;

function median(values) {
  const sorted = values.toSorted((a, b) => a - b);
  return (sorted[Math.floor((sorted.length - 1) / 2)] + sorted[Math.floor(sorted.length / 2)]) / 2;
}

/**
 * The growth is the median slope of all pairs of samples (Theil-Sen) times the duration, so single peaks do not count.
 * @param {{at: number, value: number}[]} samples at least two, oldest first
 * @param {number} noise growth up to this amount is flat, however small the values are
 * @returns {{median: number, growth: number, allowed: number, isFlat: boolean}}
 */
export function trend(samples, noise) {
  const slopes = samples.flatMap((later, index) => samples.slice(0, index).map(({ at, value }) => (later.value - value) / (later.at - at)));
  const growth = median(slopes) * (samples.at(-1).at - samples[0].at);
  const level = median(samples.map(({ value }) => value));
  const allowed = Math.max(noise, NOISE_SHARE * level);
  return { median: level, growth, allowed, isFlat: growth <= allowed };
}
