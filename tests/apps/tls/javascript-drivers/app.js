// Drivers from npm that connect over TLS, with a private authority. Prints "ok".

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import process from "node:process";

import Redis from "ioredis";
import mqtt from "mqtt";
import mysql from "mysql2/promise";
import nodemailer from "nodemailer";
import pg from "pg";
import postgres from "postgres";

const { HOST: host, PASSWORD: password } = process.env;
const [SMTP, POSTGRES, REDIS, MQTT, MARIADB] = process.env.PORTS.split(",").map(Number);
const [ca, cert, key] = ["ca.pem", "client.pem", "client.key"].map((it) => fs.readFileSync(it));
const login = { host, user: "app", password, database: "app", ssl: { ca } };
const IS_ENCRYPTED = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";

const pool = new pg.Pool({ ...login, port: POSTGRES });
assert.equal((await pool.query(IS_ENCRYPTED)).rows[0].ssl, true);
await pool.end();

const sql = postgres({ ...login, port: POSTGRES });
assert.equal((await sql.unsafe(IS_ENCRYPTED))[0].ssl, true);
await sql.end();

const maria = await mysql.createConnection({ ...login, port: MARIADB });
assert.match((await maria.query("SHOW STATUS LIKE 'Ssl_version'"))[0][0].Value, /^TLS/);
await maria.end();

const redis = new Redis({ host, port: REDIS, password, tls: { ca } });
assert.equal(await redis.incr("count"), 1);
// The second write waits alone in the socket's queue.
assert.deepEqual(await Promise.all([redis.incr("count"), redis.incr("count")]), [2, 3]);
await redis.quit();

const broker = await mqtt.connectAsync(`mqtts://app:${password}@${host}:${MQTT}`, { ca }, false);
await broker.subscribeAsync("topic");
broker.publish("topic", "hello");
assert.equal(String((await once(broker, "message"))[1]), "hello");
await broker.endAsync();

const mail = nodemailer.createTransport({ host, port: SMTP, tls: { ca, cert, key } });
const sent = await mail.sendMail({ from: "ann@a.test", to: "bob@b.test", text: "hello" });
assert.equal(sent.response, "250 None ann TLSv1.3");

console.log("ok");
