// Uses dockerode as its documentation shows: streams of attached containers, execs, progress, archives, callbacks and promises.
'use strict';
const assert = require('assert');
const { PassThrough } = require('stream');
const Docker = require('dockerode');

const docker = new Docker();
const made = [];

/** What comes through a stream, as text. */
function text(stream) {
  return new Promise((resolve, reject) => {
    const parts = [];
    stream.on('data', (part) => parts.push(part));
    stream.on('error', reject);
    stream.on('end', () => resolve(Buffer.concat(parts).toString()));
  });
}

/** Standard output and standard error of a stream that has both. */
async function parted(stream) {
  const [out, err] = [new PassThrough(), new PassThrough()];
  docker.modem.demuxStream(stream, out, err);
  stream.on('end', () => [out, err].forEach((part) => part.end()));
  return Promise.all([text(out), text(err)]);
}

async function create(options) {
  const container = await docker.createContainer({ Image: 'busybox', ...options });
  made.push(container);
  return container;
}

async function sleeper() {
  const container = await create({ Cmd: ['sleep', '300'], HostConfig: { Init: true } });
  await container.start();
  return container;
}

describe('dockerode', function () {
  this.timeout(20000);
  afterEach(() => Promise.all(made.splice(0).map((container) => container.remove({ force: true, v: true }).catch(() => {}))));

  it('runs a command and gives its output and its exit code', async () => {
    const output = new PassThrough();
    const told = text(output);
    const [result, container] = await docker.run('busybox', ['sh', '-c', 'echo out; exit 7'], output);
    made.push(container);
    output.end();
    assert.strictEqual(result.StatusCode, 7);
    assert.strictEqual(await told, 'out\r\n');
  });

  it('runs a command with its two streams apart', async () => {
    const [out, err] = [new PassThrough(), new PassThrough()];
    const told = Promise.all([text(out), text(err)]);
    const command = ['sh', '-c', 'echo out; echo err >&2'];
    const [, container] = await docker.run('busybox', command, [out, err], { Tty: false });
    made.push(container);
    [out, err].forEach((stream) => stream.end());
    assert.deepStrictEqual(await told, ['out\n', 'err\n']);
  });

  it('talks to a program over a hijacked attachment', async () => {
    const container = await create({ Cmd: ['cat'], OpenStdin: true, StdinOnce: true, AttachStdin: true });
    const stream = await container.attach({ stream: true, stdin: true, stdout: true, stderr: true, hijack: true });
    const told = parted(stream);
    await container.start();
    stream.write('there and ');
    stream.end('back');
    assert.deepStrictEqual(await told, ['there and back', '']);
    assert.strictEqual((await container.wait()).StatusCode, 0);
  });

  it('attaches without taking over the connection', async () => {
    const container = await create({ Cmd: ['echo', 'plain'] });
    const stream = await container.attach({ stream: true, stdout: true, stderr: true, logs: true });
    const told = parted(stream);
    await container.start();
    assert.deepStrictEqual(await told, ['plain\n', '']);
  });

  it('runs a further program, with input and without', async () => {
    const container = await sleeper();
    const plain = await container.exec({ Cmd: ['sh', '-c', 'echo one; echo two >&2'], AttachStdout: true, AttachStderr: true });
    assert.deepStrictEqual(await parted(await plain.start({})), ['one\n', 'two\n']);
    const reader = await container.exec({ Cmd: ['wc', '-c'], AttachStdin: true, AttachStdout: true });
    const stream = await reader.start({ hijack: true, stdin: true });
    const told = parted(stream);
    stream.end('x'.repeat(100000));
    assert.deepStrictEqual(await told, ['100000\n', '']);
    assert.strictEqual((await reader.inspect()).ExitCode, 0);
  });

  it('reads logs whole and as they come', async () => {
    const container = await create({ Cmd: ['sh', '-c', 'echo first; sleep 0.2; echo second >&2'] });
    await container.start();
    const followed = parted(await container.logs({ follow: true, stdout: true, stderr: true }));
    assert.deepStrictEqual(await followed, ['first\n', 'second\n']);
    const whole = await container.logs({ stdout: true, stderr: false });
    assert.strictEqual(whole.subarray(8).toString(), 'first\n');
  });

  it('pulls an image and follows the progress', async () => {
    const stream = await docker.pull('hello-world:latest');
    const steps = await new Promise((resolve, reject) =>
      docker.modem.followProgress(stream, (error, steps) => (error ? reject(error) : resolve(steps))));
    assert.ok(steps.some((step) => /^Status: /.test(step.status)), JSON.stringify(steps));
    const listed = await docker.listImages({ filters: { reference: ['hello-world'] } });
    assert.deepStrictEqual(listed.map((image) => image.RepoTags), [['hello-world:latest']]);
  });

  it('moves files by archives', async () => {
    const [from, to] = [await create({ Cmd: ['true'] }), await create({ Cmd: ['cat', '/tmp/passwd'] })];
    await to.putArchive(await from.getArchive({ path: '/etc/passwd' }), { path: '/tmp' });
    const told = parted(await to.attach({ stream: true, stdout: true, stderr: true }));
    await to.start();
    assert.match((await told)[0], /^root:x:0:0:/);
  });

  it('makes volumes and networks and shows them', async () => {
    const volume = await docker.createVolume({ Name: 'dockerode-volume', Labels: { of: 'dockerode' } });
    const network = await docker.createNetwork({ Name: 'dockerode-network', Labels: { of: 'dockerode' } });
    const container = await sleeper();
    try {
      await network.connect({ Container: container.id, EndpointConfig: { Aliases: ['web'] } });
      const seen = await container.inspect();
      assert.ok(seen.NetworkSettings.Networks['dockerode-network'].Aliases.includes('web'));
      await network.disconnect({ Container: container.id, Force: true });
      const filters = { label: ['of=dockerode'] };
      const { Volumes } = await docker.listVolumes({ filters });
      const networks = await docker.listNetworks({ filters });
      assert.deepStrictEqual([Volumes, networks].map((list) => list.length), [1, 1]);
    } finally {
      await network.remove();
      await volume.remove();
    }
  });

  it('streams events and statistics until it has had enough', async () => {
    const events = await docker.getEvents({ filters: { type: ['container'], event: ['start'] } });
    const first = new Promise((resolve) => events.once('data', (line) => resolve(JSON.parse(line))));
    const container = await sleeper();
    assert.strictEqual((await first).Actor.ID, container.id);
    events.destroy();
    const statistics = await container.stats({ stream: false });
    assert.ok(statistics.memory_stats.usage > 0, JSON.stringify(statistics));
  });

  it('gives errors to callbacks as to promises', (done) => {
    docker.getContainer('none-of-this-name').inspect((error, seen) => {
      assert.strictEqual(error.statusCode, 404);
      assert.match(error.json.message, /No such container/);
      assert.ok(!seen);
      assert.rejects(docker.getImage('none:1').inspect(), { statusCode: 404 }).then(() => done(), done);
    });
  });
});
