"""Libraries that run their own code over TLS, with a private authority. Prints "ok"."""

import asyncio
import os
import ssl

import httpx
import paho.mqtt.client as mqtt
import pg8000.native
import redis
import redis.asyncio
import requests
import urllib3

HOST, PASSWORD = os.environ["HOST"], os.environ["PASSWORD"]
HTTPS, POSTGRES, REDIS, MQTT = map(int, os.environ["PORTS"].split(","))
CONTEXT = ssl.create_default_context(cafile="ca.pem")
CONTEXT.load_cert_chain("client.pem", "client.key")
REDIS_URL = f"rediss://:{PASSWORD}@{HOST}:{REDIS}?ssl_ca_certs=ca.pem"
URL = f"https://{HOST}:{HTTPS}/"


def check_mqtt() -> None:
    client, received = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2), []
    client.tls_set("ca.pem")
    client.username_pw_set("app", PASSWORD)
    client.on_connect = lambda *args: client.subscribe("topic")
    client.on_subscribe = lambda *args: client.publish("topic", "hello")
    client.on_message = lambda client, data, message: (received.append(message.payload), client.disconnect())
    client.connect(HOST, MQTT)
    client.loop_forever()
    assert received == [b"hello"]


async def check_asyncio() -> None:
    async with redis.asyncio.from_url(REDIS_URL) as client:
        assert await client.incr("count") == 2
    async with httpx.AsyncClient(verify=CONTEXT, timeout=60) as client:
        assert (await client.get(URL)).text == "None ann TLSv1.3"


with pg8000.native.Connection("app", HOST, "app", POSTGRES, PASSWORD, ssl_context=CONTEXT) as database:
    assert database.run("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == [[True]]
assert redis.from_url(REDIS_URL).incr("count") == 1
check_mqtt()
assert requests.get(URL, verify="ca.pem", cert=("client.pem", "client.key")).text == "None ann TLSv1.3"
assert httpx.get(URL, verify=CONTEXT, timeout=60).text == "None ann TLSv1.3"
asyncio.run(check_asyncio())
os.environ["SSL_CERT_FILE"] = "ca.pem"
assert urllib3.PoolManager().request("GET", URL).data == b"None None TLSv1.3"
print("ok")
