// Records what one synchronous step changes in some objects, and reverts that later.
//
// Invariant: a property or a listener that other code has set after the step stays as it is.

import { EventEmitter } from "node:events";

type Properties = Record<PropertyKey, PropertyDescriptor | undefined>;
type Listener = () => void;

/** The properties in which an emitter keeps its listeners. */
const OF_EMITTER = Reflect.ownKeys(new EventEmitter());

const isSame = (a?: PropertyDescriptor, b?: PropertyDescriptor) => Object.is(a?.value, b?.value) && a?.get === b?.get;
const propertiesOf = (target: object) =>
  Object.setPrototypeOf(Object.getOwnPropertyDescriptors(target), null) as Properties;

export class Checkpoint {
  readonly #before: State[];
  #after: State[] = [];

  constructor(targets: object[]) {
    this.#before = targets.map(stateOf);
  }

  /** Marks the end of the step. */
  seal(): void {
    this.#after = this.#before.map(({ target }) => stateOf(target));
  }

  revert(): void {
    for (const [index, after] of this.#after.entries()) {
      revertProperties(this.#before[index]!, after);
      revertListeners(this.#before[index]!, after);
    }
  }
}

interface State {
  target: object;
  properties: Properties;
  listeners: Map<string | symbol, Listener[]>;
}

function stateOf(target: object): State {
  const listeners: State["listeners"] = new Map();
  if (target instanceof EventEmitter)
    for (const event of target.eventNames()) listeners.set(event, target.rawListeners(event) as Listener[]);
  return { target, properties: propertiesOf(target), listeners };
}

function revertProperties({ target, properties: before }: State, { properties: after }: State): void {
  const now = propertiesOf(target);
  for (const name of Reflect.ownKeys(after)) {
    if (OF_EMITTER.includes(name) || isSame(before[name], after[name]) || !isSame(now[name], after[name])) continue;
    const original = before[name];
    if (original) Object.defineProperty(target, name, original);
    else Reflect.deleteProperty(target, name);
  }
}

function revertListeners(before: State, after: State): void {
  const emitter = before.target as EventEmitter;
  const onlyIn = (one: State, other: State) =>
    [...one.listeners].flatMap(([event, all]) =>
      all.filter((it) => !other.listeners.get(event)?.includes(it)).map((it) => [event, it] as const),
    );
  for (const [event, listener] of onlyIn(after, before)) emitter.off(event, listener);
  for (const [event, listener] of onlyIn(before, after)) emitter.on(event, listener);
}
