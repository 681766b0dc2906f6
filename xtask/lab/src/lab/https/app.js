// The application behind the proxy: HTTP/1.1 and WebSockets on ports 3000 and 3002, gRPC on 3001.
// It describes each request in its response, and finishes open requests after SIGTERM.
const crypto = require('crypto');
const http = require('http');
const http2 = require('http2');

function respond(request, response) {
  let bytes = 0;
  request.on('data', (chunk) => (bytes += chunk.length));
  request.on('end', () => {
    const { APP: app, TASK: task } = process.env;
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify({ app, task, bytes, path: request.url, ...request.headers }));
  });
}

// Completes the WebSocket handshake, and echoes the bytes that follow.
function upgrade(request, socket) {
  const key = request.headers['sec-websocket-key'] + '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
  const accept = crypto.createHash('sha1').update(key).digest('base64');
  socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n' +
    `Upgrade: websocket\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
  socket.on('error', console.error).pipe(socket);
}

function call(stream) {
  stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true });
  stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }));
  stream.on('error', console.error).pipe(stream);
}

const open = [http2.createServer().on('stream', call).listen(3001)];
open[0].on('session', (session) => open.push(session));
for (const port of [3002, 3000]) {
  open.push(http.createServer({ requestTimeout: 0 }, respond).on('upgrade', upgrade).listen(port));
}
process.on('SIGTERM', () => open.forEach((server) => server.close()));
