// Usage: KIND ADDRESS NAME CA_FILE LOG. Sends one kind of traffic until standard input closes, and
// repeats nothing. Logs each failure, each new thing that it sees, and `finished`.
const assert = require('assert');
const { once } = require('events');
const fs = require('fs');
const http = require('http');
const http2 = require('http2');
const https = require('https');
const { buffer } = require('stream/consumers');
const { setTimeout: pause } = require('timers/promises');

const [kind, host, servername, roots, file] = process.argv.slice(1);
const secureContext = require('tls').createSecureContext({ ca: fs.readFileSync(roots) });
const target = { host, servername, secureContext, headers: { host: servername } };
const TIMEOUT = 30000;
const DELAY = 8000;
const log = (line) => fs.appendFileSync(file, `${line}\n`);
const fail = (error) => log(`failed at ${new Date().toISOString()}: ${error.message}`);
const seen = new Set();
const see = (line) => seen.has(line) || (seen.add(line), log(line));
let isRunning = true;
process.stdin.resume().on('end', () => {
  isRunning = false;
  setTimeout(() => process.exit(1), 20 * TIMEOUT);
});

async function repeat(milliseconds, exchange) {
  while (isRunning) {
    const began = Date.now();
    await exchange().then(() => log('ok'), fail);
    if (Date.now() - began > DELAY) log('delayed');
    await pause(milliseconds - (Date.now() % milliseconds));
  }
}

async function check(request, bytes) {
  const [response] = await once(request, 'response');
  if (response.socket.encrypted && !request.reusedSocket) see(`serial ${response.socket.getPeerCertificate().serialNumber}`);
  const text = await buffer(response);
  assert(response.statusCode == 200, `${response.statusCode} ${text}`);
  const body = JSON.parse(text);
  assert.equal(body.bytes, bytes);
  see(`app ${body.app}`);
  see(`task ${body.task}`);
}

function post(agent, protocol = https, where = target) {
  const request = protocol.request({ ...where, agent, method: 'POST', timeout: TIMEOUT });
  request.on('timeout', () => request.destroy(new Error('timeout')));
  return check(request.end('order'), 5);
}

const kinds = {
  fresh: () => repeat(100, () => post(false)),

  // NAME is a published port.
  plain: () => repeat(100, () => post(false, http, { host, port: servername })),

  // The requests come in bursts, so the proxy needs several connections to the service.
  pooled() {
    const agent = new https.Agent({ keepAlive: true });
    return Promise.all(Array.from({ length: 24 }, () => repeat(250, () => post(agent))));
  },

  grpc() {
    const session = http2.connect(`https://${host}`, target).on('error', fail);
    const message = Buffer.from([0, 0, 0, 0, 2, 8, 1]);
    return repeat(100, async () => {
      const call = session.request({
        ':method': 'POST', ':authority': servername, ':path': '/lab.Echo/Call',
        'content-type': 'application/grpc', te: 'trailers',
      });
      let status;
      call.on('trailers', (trailers) => (status = trailers['grpc-status'])).end(message);
      const reply = await buffer(call);
      assert(reply.equals(message) && status === '0', `status ${status}: ${reply}`);
    });
  },

  async websocket() {
    const headers = {
      ...target.headers, connection: 'Upgrade', upgrade: 'websocket',
      'sec-websocket-version': 13, 'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==',
    };
    const [, socket] = await once(https.get({ ...target, headers, agent: false }), 'upgrade');
    socket.on('close', () => fail(new Error('closed')));
    await repeat(500, () => {
      socket.write(Buffer.from([0x81, 0x80, 1, 2, 3, 4]));
      return once(socket, 'data', { signal: AbortSignal.timeout(TIMEOUT) });
    });
  },

  // One GiB, in more than Traefik's default read timeout of 60 s. It ends only when told to.
  async upload() {
    const request = https.request({ ...target, method: 'POST', agent: false });
    const checked = check(request, 2 ** 30).catch(fail);
    const chunk = Buffer.alloc(2 ** 18);
    for (let sent = 0; sent < 2 ** 12; sent++) {
      await new Promise((written) => request.write(chunk, written));
      if (sent % 16 == 15) log('ok');
      if (isRunning || process.uptime() < 70) await pause(250);
    }
    request.end();
    await checked;
  },
};

kinds[kind]().then(() => log('finished'), fail).then(() => process.exit());
