// Several matches whose players join through the lobby, with the boardgame.io client.
//
// The players think before they move, and those of one match connect at different times. So in a deploy that moves clients one by
// one, some player moves on the old process while the other is already on the new one.

import assert from "node:assert/strict";
import boardgame from "boardgame.io/dist/cjs/client.js";
import multiplayer from "boardgame.io/dist/cjs/multiplayer.js";
import { unique, watch } from "../users/common.mjs";
import { game } from "./game.mjs";

const MATCHES = 30;
/** The chance that a player moves in one call of `act`. A move then takes about two seconds. */
const MOVE_CHANCE = 0.05;

const movesOf = (player) => player.getState()?.G.moves.length;
/**
 * The players who have received the board since they last connected or moved. Also on a stock server, a move before that can stall
 * a match, because the client never takes back a move that the server refuses.
 */
const upToDate = new WeakSet();
const hasTurn = (player) => upToDate.has(player) && player.getState().isActive;

function move(players) {
  const player = players.find(hasTurn);
  upToDate.delete(player);
  player?.moves.play();
}

/** @type {import("../users/common.mjs").Open} */
export async function open({ url, eventually }) {
  const lobby = new boardgame.LobbyClient({ server: url });
  const [ids, connections] = [[], []];
  while (ids.length < MATCHES) ids.push((await lobby.createMatch(game.name, { numPlayers: 2 })).matchID);
  const matches = ids.map(() => []);
  for (const playerName of ["alice", "bob"]) {
    for (const [index, matchID] of ids.entries()) {
      const { playerID, playerCredentials: credentials } = await lobby.joinMatch(game.name, matchID, { playerName });
      const transport = multiplayer.SocketIO({ server: url, socketOpts: { forceNew: true } });
      const player = boardgame.Client({ game, matchID, playerID, credentials, multiplayer: transport, debug: false });
      player.start();
      const { socket } = player.transport;
      for (const event of ["sync", "update"]) socket.on(event, () => upToDate.add(player));
      socket.on("disconnect", () => upToDate.delete(player));
      matches[index].push(player);
      connections.push(watch(socket));
    }
  }
  const inAll = (holds, otherwise) =>
    eventually(() => {
      const count = matches.filter((players) => !holds(players)).length;
      assert.ok(count === 0, `in ${count} of ${MATCHES} matches ${otherwise}`);
    });
  const agree = () => inAll(([alice, bob]) => movesOf(alice) >= 0 && movesOf(alice) === movesOf(bob), "the boards differ");
  return {
    connections,
    act: () => matches.forEach((players) => Math.random() < MOVE_CHANCE && move(players)),
    checks: {
      "both players show the same board": agree,
      async "each player's move reaches the other"() {
        for (let turn = 0; turn < 2; turn += 1) {
          await inAll((players) => players.some(hasTurn), "neither player has the turn");
          matches.forEach(move);
          await agree();
        }
      },
      async "a chat message reaches the other player"() {
        const text = unique();
        matches.forEach(([alice]) => alice.sendChatMessage(text));
        await inAll(([, bob]) => bob.chatMessages.some(({ payload }) => payload === text), "it has not arrived");
      },
      "both players show as connected": () =>
        inAll((players) => players.every(({ matchData }) => matchData.every(({ isConnected }) => isConnected)), "a player shows as gone"),
    },
    close: () => matches.flat().forEach((player) => player.stop()),
  };
}
