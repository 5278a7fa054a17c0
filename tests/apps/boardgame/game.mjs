// A game without an end, in which two players take turns at adding their id to a list.

/** @type {import("boardgame.io").Game} */
export const game = {
  name: "turns",
  setup: () => ({ moves: [] }),
  turn: { minMoves: 1, maxMoves: 1 },
  moves: { play: ({ G, playerID }) => void G.moves.push(playerID) },
};
