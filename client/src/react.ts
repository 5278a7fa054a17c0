// A room as a React hook: what was said, who is here, and a way to say something.

import { useCallback, useEffect, useRef, useState } from "react";
import type { Socket } from "socket.io-client";
import { type Member, type Message, type Options, type Position, Room, type State } from "./room.js";

export interface RoomView {
  state: State;
  /** The newest messages, past and live, the oldest first. */
  messages: readonly Message[];
  members: readonly Member[];
  /** How often messages were lost for good. */
  gaps: number;
  /** As `Room.publish`. */
  publish(event: string, ...args: unknown[]): Promise<Position>;
}

const NOTHING = { state: "joining" as State, messages: [] as Message[], members: [] as Member[], gaps: 0 };

/**
 * Is in the room for as long as the component is there. `options` count when it enters: another `socket` or `name` is another
 * room. At most `keep` messages are held, 200 unless said.
 */
export function useRoom(socket: Socket, name: string | number, options: Options & { keep?: number } = {}): RoomView {
  const entered = useRef<Room>(undefined);
  const [view, setView] = useState(NOTHING);
  useEffect(() => {
    const room = new Room(socket, name, options);
    entered.current = room;
    const look = () => {
      const { state, members, gaps } = room;
      setView((view) => ({ ...view, state, members: [...members.values()], gaps }));
    };
    room.onMessage((message) => {
      setView((view) => ({ ...view, messages: [...view.messages, message].slice(-(options.keep ?? 200)) }));
    });
    room.onChange(look);
    setView(NOTHING);
    look();
    return () => room.leave();
  }, [socket, name]);
  const publish = useCallback((event: string, ...args: unknown[]) => {
    if (!entered.current) return Promise.reject(new Error("publish in an effect or a handler, not while rendering"));
    return entered.current.publish(event, ...args);
  }, []);
  return { ...view, publish };
}
