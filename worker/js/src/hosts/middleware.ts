// The members of common middleware that this package knows. It works without any of them.

/** What Express, express-session and morgan put on a request, and what differs between processes for one user. */
export const OF_PROCESS = ["res", "sessionID", "sessionStore", "_startAt", "_startTime"];
