// How an instance is started at each step from a stock server to a cluster without an adapter.

export const STOCK = {};
export const KEEP = { words: ["start"] };
export const CLUSTER = { words: ["start"], clustered: true };
export const LISTEN = { words: ["start", "--adapter", "listen"], clustered: true };
export const REPLACE = { words: ["start", "--adapter", "replace"], clustered: true };
