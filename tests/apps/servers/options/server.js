// A server with its own classes of messages, which checks a request before it takes the body.

import http from "node:http";

class Request extends http.IncomingMessage {
  async text() {
    return (await this.toArray()).join("");
  }
}

class Response extends http.ServerResponse {
  async echo(event) {
    this.end(`${event} ${this.req.headers.authorization}: ${await this.req.text()}`);
  }
}

const options = { IncomingMessage: Request, ServerResponse: Response, joinDuplicateHeaders: true };
const server = http.createServer(options, (_, response) => response.echo("request"));
server.on("checkContinue", (request, response) => {
  if (!request.headers.authorization) return response.writeHead(401).end();
  response.writeContinue();
  return response.echo("checked");
});
server.listen(3000, () => console.log("listening"));
