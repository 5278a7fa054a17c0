import { ConnectedSocket, MessageBody, SubscribeMessage, WebSocketGateway, WsException } from "@nestjs/websockets";
import type { DefaultEventsMap, Socket } from "socket.io";

/** A socket's `data` and rooms move to the next worker. A field of the gateway would not. */
type ChatSocket = Socket<DefaultEventsMap, DefaultEventsMap, DefaultEventsMap, { name?: string }>;

@WebSocketGateway()
export class ChatGateway {
  @SubscribeMessage("join")
  async join(@ConnectedSocket() socket: ChatSocket, @MessageBody() name: unknown): Promise<string> {
    if (typeof name !== "string" || !name) throw new WsException("a name is required");
    socket.data.name = name.slice(0, 40);
    await socket.join("lobby");
    return socket.data.name;
  }

  @SubscribeMessage("message")
  message(@ConnectedSocket() socket: ChatSocket, @MessageBody() text: unknown): void {
    if (!socket.data.name) throw new WsException("join first");
    if (typeof text !== "string") throw new WsException("a message is text");
    socket.nsp.to("lobby").emit("message", `${socket.data.name}: ${text.slice(0, 500)}`);
  }
}
