// Listens at once, and then loads as FAULT says. Requests wait for that.
const { buffer } = require('stream/consumers');
const { setTimeout: pause } = require('timers/promises');

const fault = process.env.FAULT;
const loaded = pause({ 'fails-late': 9000, hangs: 1e9, slow: 20000 }[fault] ?? 0).then(() => {
  if (fault == 'fails-late') require('./settings');
});

require('http').createServer(async (request, response) => {
  await loaded;
  const { length } = await buffer(request);
  response.statusCode = fault == 'errors' ? 500 : 200;
  response.end(JSON.stringify({ app: fault || 'good', bytes: length }));
}).listen(3000);
