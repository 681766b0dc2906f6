// Passes ACME requests on to Pebble. If the file `hold` has the beginning of a request's path,
// Pebble acts on it, but the client gets no response, and the file is removed.
const fs = require('fs');
const https = require('https');

const host = process.argv[1];
const [cert, key, ca] = ['acme.pem', 'acme.key', 'root.pem'].map((file) => fs.readFileSync(file));

https.createServer({ cert, key }, (request, response) => {
  const { method, headers, url: path } = request;
  const onward = https.request({ host, port: 14001, ca, method, headers, path }, (answer) => {
    const isHeld = fs.existsSync('hold') && path.startsWith(fs.readFileSync('hold', 'utf8'));
    if (isHeld && answer.statusCode < 300) return fs.unlinkSync('hold');
    answer.pipe(response.writeHead(answer.statusCode, answer.headers));
  });
  request.pipe(onward).on('error', () => response.destroy());
}).listen(14000, host);
