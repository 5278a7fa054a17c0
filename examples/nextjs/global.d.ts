/** The Socket.IO server of this process, which `server.js` creates. */
declare var io: import("socket.io").Server;
