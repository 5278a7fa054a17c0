"use client";

import { useEffect, useState } from "react";
import { io } from "socket.io-client";

export default function Chat() {
  const [status, setStatus] = useState("Connecting");
  const [messages, setMessages] = useState<string[]>([]);

  useEffect(() => {
    const socket = io();
    socket.on("connect", () => setStatus(socket.recovered ? "Recovered" : "Connected"));
    socket.on("disconnect", () => setStatus("Reconnecting"));
    socket.on("message", (text: string) => setMessages((earlier) => [...earlier, text]));
    return () => void socket.disconnect();
  }, []);

  async function send(form: FormData) {
    const response = await fetch("/messages", { method: "POST", body: form.get("text") }).catch(() => Response.error());
    if (!response.ok) setStatus("The message was not sent");
  }

  return (
    <>
      <output>{status}</output>
      <ul>
        {messages.map((text, index) => (
          <li key={index}>{text}</li>
        ))}
      </ul>
      <form action={send}>
        <label>
          Message <input name="text" maxLength={500} required />
        </label>{" "}
        <button>Send</button>
      </form>
    </>
  );
}
