// The request properties of common middleware that this package knows. It depends on none of that middleware.

/**
 * The properties that Express, express-session and morgan put on a request. They differ between processes for the same
 * user, so handshakes are compared without them.
 */
export const OF_PROCESS = ["res", "sessionID", "sessionStore", "_startAt", "_startTime"];
