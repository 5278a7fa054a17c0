// The page of a report: everything in it comes from the JSON document above.

const byId = (id) => document.getElementById(id);
const { parameters, timeline, steps, machine } = report;
const seconds = timeline.seconds;
const whole = (value) => Math.round(value).toLocaleString("en-US");
const ms = (value) => (value === null || value === undefined ? "–" : `${short(value)} ms`);
const sum = (values) => values.reduce((total, value) => total + value, 0);

/** Hides what has nothing to say. */
function fill(id, ...content) {
  const all = content.filter(Boolean);
  byId(id).append(...all);
  byId(id).hidden = all.length === 0;
}

function table(head, rows) {
  const cells = (row) => row.map((cell) => (cell?.nodeType ? cell : make("td", {}, String(cell))));
  const isLeft = (index) => rows[0]?.[index]?.nodeType;
  return make("div", { class: "scroll" }, make("table", {},
    make("thead", {}, make("tr", {}, ...head.map((name, index) => make("th", { class: isLeft(index) ? "left" : undefined }, name)))),
    make("tbody", {}, ...rows.map((row) => make("tr", {}, ...cells(row))))));
}

function showHeading() {
  byId("verdict").textContent = report.found ? (report.found.rate !== null ? "FOUND" : "NOTHING") : report.verdict.toUpperCase();
  byId("verdict").dataset.verdict = report.verdict;
  byId("title").textContent = `${parameters.preset} on ${parameters.targets.length === 1 ? parameters.targets[0] : `${parameters.targets.length} servers`}`;
  // The first word is on the badge already.
  byId("conclusion").textContent = report.conclusion.replace(/^[A-Z ]+: /, "");
  const built = report.tool.build === "release" ? "" : " (debug build: figures are not representative)";
  byId("load").textContent = `${parameters.plan} · ${new Date(report.written_at * 1000).toLocaleString()} · loadtest ${report.tool.version}${built}`;
  document.title = `${report.verdict} · ${parameters.preset} · loadtest`;
}

/** The smallest and the largest of the measurements, or the one value they all have. */
function range(values, form) {
  const known = values.filter((value) => value !== null && value !== undefined);
  if (known.length === 0) return undefined;
  const [least, most] = [form(Math.min(...known)), form(Math.max(...known))];
  return least === most ? most : `${least} – ${most}`;
}

function showFigures() {
  const of = (pick) => steps.map(pick);
  const faults = ["lost", "duplicated", "reordered"].map((name) => sum(of((step) => step[name])));
  const heard = of((step) => step.latency.deliver).filter(({ count }) => count > 0);
  const figures = [
    ["members", range(of((step) => step.members), whole)],
    ["messages reached a member", short(sum(of((step) => step.delivered)))],
    ["deliveries a second", range(of((step) => step.deliveries_per_second), short)],
    ["median latency, ms", range(heard.map(({ p50_ms }) => p50_ms), short)],
    ["99 of 100 within, ms", range(heard.map(({ p99_ms }) => p99_ms), short)],
    ["lost · twice · out of order", faults.map(short).join(" · "), sum(faults) > 0],
    ["missed between sessions", steps.some(({ missed }) => missed) ? short(sum(of(({ missed }) => missed))) : undefined],
    ["server, cores", range(of((step) => step.server?.cores), short)],
    ["server memory a connection", range(of((step) => step.server?.rss_bytes_per_connection), bytes)],
  ];
  fill("figures", ...figures.filter(([, value]) => value !== undefined).map(([name, value, bad]) =>
    make("div", { class: bad ? "figure bad" : "figure" }, make("b", {}, value), make("small", {}, name))));
}

const pace = ({ pace: { open, closed } }) => (open ? `${short(open.per_second)} msg/s` : `${closed.outstanding} on the way`);

function showSteps() {
  const rows = steps.map((step) => {
    const failed = step.checks.filter(({ passed }) => !passed).map(({ expectation, value }) => `${expectation} (${short(value)})`);
    const wrong = [...failed, ...step.generator.invalid];
    return [whole(step.members), pace(step), short(step.deliveries_per_second), ms(step.latency.deliver.p50_ms),
      ms(step.latency.deliver.p99_ms), ms(step.latency.last.p99_ms), step.server ? short(step.server.cores) : "–",
      make("td", { class: failed.length ? "left bad" : wrong.length ? "left doubt" : "left" }, wrong.join(", ") || "all held")];
  });
  fill("steps", table(["members", "load", "delivered/s", "p50", "p99", "last member p99", "server cores", "expected"], rows));
}

function showJourney() {
  const rows = steps.flatMap(({ members, journey }) => (journey?.steps ?? []).map(({ line, name, done, failures, latency }) => {
    const times = [latency.p50_ms, latency.p99_ms, latency.max_ms].map((time) => ms(latency.count > 0 ? time : null));
    const reasons = Object.entries(failures).map(([reason, count]) => `${reason} (${whole(count)}×)`).join(", ");
    return [whole(members), line, make("td", { class: "left" }, name), whole(done), ...times,
      make("td", { class: reasons ? "left bad" : "left" }, reasons || "none")];
  }));
  fill("journey", rows.length > 0 && table(["members", "line", "step", "done", "p50", "p99", "slowest", "failures"], rows));
}

const spans = steps.map(({ span_s }) => span_s);
const common = { marks: timeline.marks, spans };
const over = (pick) => seconds.map((second) => [second.at_s, pick(second)]);

/** @param {"lost" | "missed"} kind */
function undelivered(kind) {
  return steps.flatMap(({ span_s: [start, end], losses }) => {
    const counts = new Map(losses.map((second) => [Math.round(second.at_s - start), second[kind]]));
    return Array.from({ length: Math.ceil(end - start) }, (_, second) => [start + second, counts.get(second) ?? 0]);
  });
}

function showTime() {
  fill("time",
    plot("Members", [
      { name: "planned", color: "max", dashed: true, points: over(({ planned }) => planned) },
      { name: "joined", color: "s1", points: over(({ members }) => members) },
    ], common),
    plot("Messages a second", [
      { name: "reached members", color: "s3", points: over(({ delivered }) => delivered) },
    ], common),
    steps.some(({ losses }) => losses?.length) && plot("Missing deliveries, by the time of sending", [
      { name: "lost within a session", color: "bad", points: undelivered("lost") },
      { name: "missed between sessions", color: "doubt", points: undelivered("missed") },
    ], common),
    plot("Latency, ms", [
      { name: "slowest", color: "max", points: over(({ max_ms }) => max_ms) },
      { name: "p99", color: "p99", points: over(({ p99_ms }) => p99_ms) },
      { name: "p90", color: "p90", points: over(({ p90_ms }) => p90_ms) },
      { name: "median", color: "p50", points: over(({ p50_ms }) => p50_ms) },
    ], { ...common, log: true, height: 220 }),
  );
}

/** Each nine behind the point gets the same room, because that is where the trouble is. */
const nines = (quantile) => Math.min(-Math.log10(Math.max(1 - quantile, 1e-7)), 6);

function showSpread() {
  const curve = (points) => points.filter(([quantile]) => quantile < 1).map(([quantile, value]) => [nines(quantile), value]);
  const colors = ["s1", "s2", "s3", "s4", "s5", "s6"];
  const names = { deliver: "all members", local: "on the publisher's server", remote: "on another server" };
  const one = steps.length === 1;
  const ways = parameters.targets.length > 1 ? ["deliver", "local", "remote"] : ["deliver"];
  const series = one
    ? ways.map((way, index) => ({ name: names[way], color: colors[index], points: curve(steps[0].spectrum[way] ?? []) }))
    : steps.slice(-colors.length).map((step, index) => ({
        name: `${whole(step.members)} at ${pace(step)}`, color: colors[index], points: curve(step.spectrum.deliver ?? []) }));
  const text = (value) => (value === 0 ? "fastest" : `${Number((100 * (1 - 10 ** -value)).toFixed(4))} %`);
  fill("spread", plot("Within how many ms a share of all messages had arrived", series, { log: true, height: 220, xTicks: [0, 1, 2, 3, 4, 5, 6], xLabel: text }));
}

function showServers() {
  const panels = [
    ["cores in use", ({ cores }) => cores, short],
    ["memory", ({ rss_bytes }) => rss_bytes, bytes],
    ["connections", ({ connections }) => connections, short],
    ["bytes waiting", ({ queue_bytes }) => queue_bytes, bytes],
    ["to and from other nodes, a second", ({ mesh_bytes_per_second }) => mesh_bytes_per_second, bytes],
  ];
  // One scale for all servers, so that they can be compared by eye.
  const tops = panels.map(([, pick]) => Math.max(0, ...seconds.flatMap(({ nodes }) => nodes.map((node) => pick(node) ?? 0))));
  const cards = timeline.nodes.map((name, node) =>
    make("div", { class: "server" }, make("h3", {}, name), make("div", {}, ...panels.map(([title, pick, format], index) =>
      tops[index] > 0 && plot(title, [{ name: title, color: `s${(node % 6) + 1}`, points: over(({ nodes }) => (nodes[node]?.up ? pick(nodes[node]) : null)) }],
        { ...common, format, height: 92, top: tops[index], keys: false })).filter(Boolean))));
  fill("servers", cards.length > 0 && make("div", {}, ...cards));
}

function showEvents() {
  const items = timeline.marks.map(({ at_s, kind, text }, index) =>
    make("li", { class: kind }, make("b", {}, String(index + 1)), make("time", {}, clock(at_s)), make("span", {}, text)));
  fill("events", items.length > 0 && make("ol", {}, ...items));
}

function showTrouble() {
  const left = (text) => make("td", { class: "left" }, text);
  const rows = steps.flatMap((step) => [
    ...Object.entries(step.refusals).map(([code, times]) => ["publish refused", left(code), whole(times)]),
    ...Object.entries(step.connect_failures).map(([why, times]) => ["no connection", left(why), whole(times)]),
    ...(step.unanswered ? [["publish unanswered", left(""), whole(step.unanswered)]] : []),
    ...(step.disconnects ? [["connection broke", left(""), whole(step.disconnects)]] : []),
  ]);
  fill("trouble", rows.length > 0 && table(["what", "why", "times"], rows));
}

function showAgain() {
  const quoted = report.command.map((word) => (/^[\w./:=,%@+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`));
  fill("again", make("pre", {}, quoted.join(" ")),
    make("p", { class: "quiet" }, `${machine.cores} cores, ${bytes(machine.memory_bytes)}, Linux ${machine.kernel}, ${machine.processor}`));
}

[showHeading, showFigures, showSteps, showJourney, showTime, showSpread, showServers, showEvents, showTrouble, showAgain].forEach((show) => show());
