// Starts and stops a Kafka-compatible broker for a test. index.d.ts documents the interface.
"use strict";

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const readline = require("node:readline");

const BINARY = path.join(__dirname, "bin", "ottla");
const SUPERVISE = path.join(__dirname, "supervise");

async function startBroker({ topics = {}, configs = {}, args = [] } = {}) {
  const command = [BINARY, "serve", "--ephemeral", "--address-file", "-"];
  for (const [name, partitionCount] of Object.entries(topics)) {
    command.push("--topic", `${name}:${partitionCount}`);
  }
  for (const [key, value] of Object.entries(configs)) {
    command.push("--set", `${key}=${value}`);
  }
  command.push(...args);

  // The log goes to a file, because a full pipe would block the broker while a test blocks the event loop.
  const logFile = openUnnamedFile();
  let finalLog;
  const log = () => finalLog ?? fs.readFileSync(`/proc/self/fd/${logFile}`, "utf8");

  // In a session of its own, the broker survives a SIGKILL of the test's process group, and removes its data.
  const stdio = ["pipe", "pipe", logFile];
  const child = spawn("/bin/sh", [SUPERVISE, ...command], { stdio, detached: true });
  await once(child, "spawn");
  const exitStatus = once(child, "exit").then(([code, signal]) => {
    finalLog = log();
    fs.closeSync(logFile);
    return code ?? signal;
  });

  function terminate() {
    child.ref();
    child.stdin.destroy();
    return exitStatus;
  }

  async function stop() {
    const status = await terminate();
    if (status !== 0) {
      throw new Error(`the Ottla broker failed (exit status ${status}):\n${log()}`);
    }
  }

  const bootstrapServers = await readFirstLine(child.stdout);
  if (bootstrapServers === undefined) {
    const status = await terminate();
    throw new Error(`the Ottla broker did not start (exit status ${status}):\n${log()}`);
  }

  // A broker that is never stopped must not keep this process alive.
  child.unref();
  child.stdin.unref();
  child.stdout.unref();
  return { bootstrapServers, log, stop };
}

/** Returns the descriptor of a new file that disappears when it is closed. */
function openUnnamedFile() {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "ottla-log-"));
  const descriptor = fs.openSync(path.join(directory, "log"), "a");
  fs.rmSync(directory, { recursive: true });
  return descriptor;
}

/** Returns the first line of `input`, or `undefined` if it ends without one. */
async function readFirstLine(input) {
  for await (const line of readline.createInterface({ input })) {
    return line;
  }
}

module.exports = { startBroker };
