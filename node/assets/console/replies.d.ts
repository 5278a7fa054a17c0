// The parts of the HTTP API's replies that the console reads. `/openapi.json` describes them in full.

export interface Durations {
  buckets: number[];
  micros: number;
}

export interface Flow {
  count: number;
  bytes: number;
  acks: Durations;
  overdue_acks: number;
}

export interface EventRow {
  event: string;
  received: Flow;
  sent: Flow;
  handler: Durations;
  unhandled: number;
  exceptions: number;
}

export interface StoredName {
  event: string;
  active: boolean;
  sent: boolean;
  similar?: string;
}

export interface Point {
  time: number;
  connections: number;
  polling: number;
  waiting: number;
  received: number;
  sent: number;
  utilization?: number;
  closed: Record<string, number>;
  causes: Record<string, number>;
}

export interface Member {
  node: string;
  state: string;
  left: boolean;
  connections: number | null;
  slots: number;
  version: string | null;
  load: { uptime_s: number; memory_bytes: number } | null;
}

export interface Worker {
  id: string;
  name: string;
  state: string;
  connections: number;
  refusing?: number;
  blocked_ms?: number;
  wait_ms?: number;
  lingering?: { keys: number; left_s: number };
  keys?: Keys;
}

export interface Keys {
  open: number;
  idle: number;
  forgotten: number;
}

export interface Routing {
  rules: { rule: string; matches: number }[];
  moved: number;
  refused: number;
  failed: number;
  dropped_rooms: number;
}

export interface Problem {
  severity: "failure" | "warning";
  node: string | null;
  text: string;
  time?: number;
}

export interface Entry {
  time: number;
  node: string;
  kind: string;
  text: string;
  connection?: string;
  address?: string;
  forwarded_for?: string;
  socket?: string;
  user?: string;
  namespace?: string;
  by?: string;
}

/** By route. */
export interface Replies {
  activity: { step_seconds: number; points: Point[]; cause_titles: Record<string, string>; missing_nodes: string[] };
  events: { seconds: number; events: EventRow[]; missing_nodes: string[]; replayed?: StoredName[]; retained?: StoredName[] };
  trace: { entries: Entry[]; complete_since: number; truncated: boolean; missing_nodes: string[] };
  status: { healthy: boolean; problems: Problem[]; cluster: Replies["cluster"]; workers: Replies["workers"] };
  workers: { enabled: boolean; nodes: { node: string; workers: Worker[]; routing?: Routing }[] };
  cluster: {
    members: Member[];
    links: { node: string; state: string; rtt_us: number }[];
    safe_to_lose_one: boolean;
    unsafe_because: string | null;
  };
}
