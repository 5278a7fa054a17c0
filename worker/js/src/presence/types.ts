// The public types of presence, which workers and emitters share.

export interface CountOptions {
  /** Default: `/`, or that of the emitter. */
  namespace?: string | undefined;
}

export interface PresenceOptions extends CountOptions {
  /** The most users to return, from 1 to 1,000. Default: 100. */
  limit?: number | undefined;
  /** The `next` of the previous page. */
  after?: string | undefined;
}

export interface Count {
  /** All sockets, also those without a user. */
  sockets: number;
  users: number;
  /** False if a node has not replied in time, so that the numbers may be wrong. */
  complete: boolean;
}

export interface PresentUser<Info = unknown> {
  user: string;
  /** What `identify` was given for one of the user's sockets. */
  info?: Info;
  /** The number of the user's sockets in the room. */
  sockets: number;
}

export interface PresencePage<Info = unknown> {
  /** Sorted by user. */
  users: PresentUser<Info>[];
  /** Present if more users follow. */
  next?: string;
  /** False if a node has not replied in time, so that the page may be wrong. */
  complete: boolean;
}

export type Status = "online" | "offline";

/** A promise that it returns is awaited. */
export type StatusHandler = (event: { user: string }) => unknown;
