"""Headless Chromium, driven through chromedriver's WebDriver protocol."""

import base64
import json
import os
import re
import shutil
import signal
import subprocess
import time
import urllib.error
import urllib.request
from urllib.parse import urlsplit

WAIT_SECONDS_MAX = 60
FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server", "--lang=en-US",
         "--disable-lcd-text"]


def wait_for(what, condition, seconds=WAIT_SECONDS_MAX):
    """Returns the first true result of `condition`."""
    until = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > until:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(0.2)
    return result


def program(*names):
    for name in names:
        if path := shutil.which(name):
            return path
    raise SystemExit(f"{names[0]} is not on the PATH; install the packages chromium and chromium-driver")


class Browser:
    """A context manager. Its log and screenshots go into `directory`."""

    def __init__(self, directory):
        self.directory = directory
        self.http = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def __enter__(self):
        options = {"binary": program("chromium", "chromium-browser", "google-chrome"),
                   "args": FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else [])}
        log = self.directory / "chromedriver.log"
        with log.open("w") as output:
            self.driver = subprocess.Popen([program("chromedriver"), "--port=0"], stdout=output, stderr=output,
                                           start_new_session=True)
        try:
            port = wait_for("chromedriver listens", lambda: re.search(r"successfully on port (\d+)", log.read_text()))
            self.url = f"http://127.0.0.1:{port[1]}/session"
            wanted = {"goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"}}
            self.url += "/" + self._call("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
        except BaseException:
            os.killpg(self.driver.pid, signal.SIGKILL)
            raise
        return self

    def __exit__(self, *_):
        try:
            # This removes Chromium's temporary profile.
            self._call("", method="DELETE")
        finally:
            os.killpg(self.driver.pid, signal.SIGKILL)
            self.driver.wait()

    def _call(self, path, body=None, method=None):
        data = None if body is None else json.dumps(body).encode()
        try:
            with self.http.open(urllib.request.Request(self.url + path, data, method=method), timeout=120) as response:
                return json.load(response)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"WebDriver {path}: {json.load(error)['value']['message']}") from None

    def open(self, url):
        """Opens `url` in a new window, which becomes the current one. Returns its handle."""
        handle = self._call("/window/new", {"type": "window"})["handle"]
        self.switch_to(handle)
        self.resize(1440, 900)
        self.go_to(url)
        return handle

    def go_to(self, url):
        self._call("/url", {"url": url})

    def switch_to(self, handle):
        self._call("/window", {"handle": handle})

    def resize(self, width, height):
        """Sets the size of the viewport."""
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self._call("/goog/cdp/execute", {"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics})

    def run(self, script, *arguments):
        return self._call("/execute/sync", {"script": script, "args": arguments})

    def texts(self, selector):
        """The rendered text of each visible element that matches."""
        return self.run("return [...document.querySelectorAll(arguments[0])]"
                        ".filter((it) => it.checkVisibility()).map((it) => it.innerText)", selector)

    def wait_for_text(self, selector, pattern):
        """Waits until the text of an element matches a regular expression. Returns the match."""
        def find():
            return next(filter(None, (re.search(pattern, text) for text in self.texts(selector))), None)
        return wait_for(f"{selector} shows {pattern!r}", find)

    def click(self, selector):
        (element,) = self._call("/element", {"using": "css selector", "value": selector}).values()
        self._call(f"/element/{element}/click", {})

    def screenshot(self, name):
        (self.directory / f"{name}.png").write_bytes(base64.b64decode(self._call("/screenshot")))

    def take_errors(self):
        """The exceptions, failed requests and CSP violations of all windows since the last call."""
        entries = self._call("/se/log", {"type": "browser"})
        return [entry["message"] for entry in entries if entry["level"] == "SEVERE" or entry.get("source") == "security"]

    def take_hosts(self):
        """The hosts and ports of all HTTP and WebSocket requests since the last call."""
        events = [json.loads(entry["message"])["message"] for entry in self._call("/se/log", {"type": "performance"})]
        urls = [urlsplit(event["params"].get("request", event["params"])["url"]) for event in events
                if event["method"] in ("Network.requestWillBeSent", "Network.webSocketCreated")]
        return {url.netloc for url in urls if url.scheme in ("http", "https", "ws", "wss")}
