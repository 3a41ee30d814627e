// Receivers for fluentd, gelf and splunk. Splunk itself is not free, so its collector is written here after its manual.
const fs = require("fs"), net = require("net"), zlib = require("zlib");
const { FluentServer } = require("@fluent-org/logger");

const print = (message) => fs.writeSync(1, JSON.stringify(message) + "\n");
const keys = { cert: fs.readFileSync("server.crt"), key: fs.readFileSync("server.key") };
const host = "127.0.0.1";

function fluentd(options) {
  const server = new FluentServer(options);
  server.on("entry", (tag, time, record) => print({ tag, time: time.epoch ?? time, nanos: time.nano, record }));
  return server.listen();
}

function gelfOverTcp(socket) {
  let rest = "";
  socket.setEncoding("utf8").on("data", (more) => {
    const messages = (rest + more).split("\0");
    rest = messages.pop();
    messages.map((text) => JSON.parse(text)).forEach((record) => print({ tag: record._tag, record }));
  });
}

function collector(request, answer) {
  const chunks = [];
  request.on("data", (chunk) => chunks.push(chunk)).on("end", () => {
    const { authorization, "content-encoding": encoding, "x-splunk-request-channel": channel } = request.headers;
    if (request.url !== "/services/collector/event/1.0") return answer.writeHead(404).end();
    if (request.method === "OPTIONS") return answer.end();
    if (authorization !== "Splunk right-token") return answer.writeHead(403).end(`Invalid token in ${authorization}`);
    const body = encoding === "gzip" ? zlib.gunzipSync(Buffer.concat(chunks)) : Buffer.concat(chunks);
    // The events follow each other without anything between them.
    if (body.length > 8000) return answer.writeHead(413).end();
    for (const [number, text] of body.toString().split(/(?<=\})(?=\{"host")/).entries()) {
      if (text.includes("unfit")) return answer.writeHead(400).end(JSON.stringify({ code: 6, "invalid-event-number": number }));
      const record = JSON.parse(text);
      print({ tag: record.source, encoding, channel, record });
    }
    answer.end('{"text":"Success","code":0}');
  });
}

(async () => {
  fs.rmSync("fluentd.sock", { force: true });
  await fluentd({ listenOptions: { host, port: 24224 } });
  await fluentd({ listenOptions: { host, port: 24225 }, tlsOptions: keys });
  await fluentd({ listenOptions: { path: "fluentd.sock" } });
  const gelf = require("graygelf/server")().listen(12201, host);
  let first;
  gelf.on("data", (datagram) => (first = datagram[0]));
  gelf.on("message", (record) => print({ tag: record._tag, first, record }));
  net.createServer(gelfOverTcp).listen(12201, host);
  require("http").createServer(collector).listen(8088, host);
  // The suite waits for this one.
  require("https").createServer(keys, collector).listen(8089, host);
})();
