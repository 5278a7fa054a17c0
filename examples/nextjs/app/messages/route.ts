export async function POST(request: Request): Promise<Response> {
  const text = await request.text();
  // This reaches the clients of all workers, also those of the other version during a deploy.
  globalThis.io.to("lobby").emit("message", text.slice(0, 500));
  return new Response(null, { status: 204 });
}
