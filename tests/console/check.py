#!/usr/bin/env python3
"""Drives the web console in headless Chromium, against clusters of real nodes, and takes a screenshot of each view.

Fails on any error in the browser's console, and on any request to another host. Needs Chromium (Debian: chromium) and
openssl. Exit codes: 0 passed, 1 failed, 77 Chromium is not installed.

If a network address of the machine changes, Chromium aborts requests with ERR_NETWORK_CHANGED, even on loopback. The checks
therefore run in their own network namespace, which needs `unshare` and `ip`. Without one, do not start or stop containers
meanwhile.
"""

import argparse
import contextlib
import dataclasses
import http.client
import http.server
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import traceback
import urllib.parse
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

import launcher  # noqa: E402
import run  # noqa: E402

if TYPE_CHECKING or "--own-python" in sys.argv:
    from playwright.sync_api import Browser, Page, expect, sync_playwright

PATIENCE_SECONDS = 120
ATTEMPTS_MAX = 20
POLICY = ("default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
          "form-action 'none'; frame-ancestors 'none'")
MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'
SETTINGS = ("server.threads=1", "cluster.slots=512", "server.limits.cpu_threshold=1", "server.limits.request_timeout=30s")
TIME = r"(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d"


@dataclasses.dataclass
class Cluster:
    binary: str
    directory: pathlib.Path
    ports: list[dict[str, int]] = dataclasses.field(default_factory=list)
    # Runs a subcommand of `shard-cache local` on the running nodes.
    local: Callable[..., str] = dataclasses.field(init=False)

    def command(self, *words: str) -> str:
        return subprocess.run([self.binary, *words], check=True, stdout=subprocess.PIPE, text=True).stdout

    def url(self, node: int = 0, scheme: str = "http") -> str:
        return f"{scheme}://localhost:{self.ports[node]['http_port']}/"

    def request(self, method: str, key: str, body: bytes | None = None) -> bytes | None:
        """Sends a request for a key. Returns None for a miss."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[0]["http_port"])) as connection:
            connection.request(method, f"/v1/keys/{urllib.parse.quote(key, safe='')}", body)
            response = connection.getresponse()
            assert response.status in (200, 204, 404), response.read()
            return None if response.status == 404 else response.read()

    @contextlib.contextmanager
    def running(self, nodes: int, *settings: str) -> Iterator[None]:
        flags = [f"--set={setting}" for setting in (*SETTINGS, *settings)]
        with launcher.local_cluster(self.binary, nodes, *flags, environment=os.environ) as started:
            self.local, self.ports = started.local, started.ports()
            yield

    @contextlib.contextmanager
    def loaded(self, nodes: int, *options: str) -> Iterator[None]:
        endpoints = ",".join(f"localhost:{node['grpc_port']}" for node in self.ports[:nodes])
        load = [self.binary, "bench", *options, "--rate", "150", "--duration", "20m", "--timeout", "1m",
                "--endpoint", endpoints]
        with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                yield
            finally:
                process.kill()


@dataclasses.dataclass
class Visitor:
    browser: "Browser"
    screenshots: pathlib.Path

    @contextlib.contextmanager
    def page(self, url: str, expected_error: str = "^$", *, phone: bool = False) -> Iterator["Page"]:
        """Opens a page, and checks at the end that it has caused no unexpected errors or requests."""
        with self.browser.new_context(viewport={"width": 390, "height": 844} if phone else {"width": 1280, "height": 860},
                                      color_scheme="dark" if phone else "light", timezone_id="Asia/Kolkata",
                                      ignore_https_errors=True) as context:
            page, problems = context.new_page(), []
            page.set_default_timeout(1000 * PATIENCE_SECONDS)
            page.on("pageerror", lambda error: problems.append(str(error)))
            page.on("console", lambda it: None if re.search(expected_error, it.text) else problems.append(it.text))
            page.on("request", lambda it: None if it.url.startswith(url) else problems.append(f"requested {it.url}"))
            response = page.goto(url)
            assert response and response.headers["content-security-policy"] == POLICY
            try:
                yield page
            except AssertionError:
                self.screenshot(page, "failure")
                raise
            finally:
                print(*problems, sep="\n", end="")
            assert not problems
            assert context.storage_state() == {"cookies": [], "origins": []}

    def screenshot(self, page: "Page", name: str) -> None:
        page.screenshot(path=self.screenshots / f"{name}.png", full_page=True)


@contextlib.contextmanager
def served(handle: Callable[[http.server.BaseHTTPRequestHandler], None]) -> Iterator[int]:
    """Runs an HTTP server on loopback, and returns its port."""
    methods = {"do_GET": handle, "do_PUT": handle, "log_message": lambda *_: None}
    handler = type("Handler", (http.server.BaseHTTPRequestHandler,), methods)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as it:
        threading.Thread(target=it.serve_forever, daemon=True).start()
        try:
            yield it.server_port
        finally:
            it.shutdown()


def look_up(page: "Page", key: str, database: int = 0) -> None:
    page.locator("#lookup-form").get_by_label("Database").fill(str(database))
    page.get_by_label("Key", exact=True).fill(key)
    page.keyboard.press("Enter")
    expect(page.locator("#lookup h2")).to_have_text(key)


def repeat_until(page: "Page", selector: str, text: str, action: Callable[[], None]) -> None:
    """Repeats an action whose result stays on the page. On a busy machine, nodes can seem unreachable for a moment."""
    for _ in range(ATTEMPTS_MAX):
        action()
        if text in page.locator(selector).inner_text():
            return
    raise AssertionError(f"{selector} lacks {text!r}: {page.locator(selector).inner_text()}")


def tab_to(page: "Page", name: str) -> None:
    """Presses Tab until the element with this label or text has the focus."""
    for _ in range(50):
        page.keyboard.press("Tab")
        focused = page.locator(":focus")
        if focused.count() and name in (focused.get_attribute("aria-label"), focused.inner_text()):
            return
    raise AssertionError(f"the keyboard does not reach {name}")


def views_show_a_healthy_cluster(visitor: Visitor, cluster: Cluster) -> None:
    with visitor.page(cluster.url()) as page:
        expect(page.get_by_role("status")).to_have_text("3 of 3 nodes are up; any one may be stopped")
        expect(page.locator("header")).to_contain_text("served by node1")
        expect(page.locator("svg.chart")).to_have_count(7)
        expect(page.locator("section", has_text="Hit ratio").locator("b")).to_have_text(re.compile(r"\d %"))
        page.get_by_role("button", name="1 min", exact=True).click()
        page.get_by_label("Nodes in the charts").select_option("each")
        expect(page.locator("section", has_text="Evictions").locator(".legend")).to_contain_text("node3")
        visitor.screenshot(page, "overview")
        page.get_by_role("link", name="Nodes").click()
        expect(page.get_by_role("row").nth(2)).to_contain_text(re.compile(r"node2.*● up.*100 %.*node3: \d.*ms"))
        visitor.screenshot(page, "nodes")
        page.get_by_role("link", name="Events").click()
        joined = page.get_by_role("row", name="node3 has joined the ring").first.locator("time")
        local = joined.inner_text()
        page.get_by_role("button", name="UTC").click()
        expect(joined).to_have_text(re.compile(f"^{TIME} UTC$"))
        minutes = [int(time.split(":")[1]) for time in (local, joined.inner_text())]
        assert (minutes[0] - minutes[1]) % 60 == 30, minutes
        page.get_by_role("button", name="Pause").click()
        expect(page.get_by_role("button", name="Pause")).to_have_attribute("aria-pressed", "true")
        link, axis = page.url, page.locator(".ticks.times").last.text_content()
    with visitor.page(cluster.url(1), phone=True) as page:
        page.goto(cluster.url(1) + link[link.index("#"):])
        expect(page.locator(".ticks.times").last).to_have_text(str(axis))
        for view in ("Keys", "Usage", "Events", "Nodes", "Overview"):
            page.get_by_role("link", name=view).click()
            expect(page.get_by_role("link", name=view)).to_have_attribute("aria-current", "page")
            assert page.locator("html").evaluate("it => it.scrollWidth") <= 390, view
        visitor.screenshot(page, "phone")


def keys_and_values_stay_text(visitor: Visitor, cluster: Cluster) -> None:
    cluster.request("PUT", MARKUP, f'{{"html":{json.dumps(MARKUP)},"id":12345678901234567890}}'.encode())
    for number in range(3):
        cluster.request("PUT", f"<img {number}", b"\xff\x00")
    with visitor.page(cluster.url()) as page:
        page.get_by_role("link", name="Keys").click()
        page.get_by_label("Prefix").fill("<img")
        page.keyboard.press("Enter")
        page.get_by_role("link", name=MARKUP).click()
        expect(page.locator("#lookup h2")).to_have_text(MARKUP)
        expect(page.locator("#value")).to_have_text(f'{{ "html": {json.dumps(MARKUP)}, "id": 12345678901234567890 }}')
        repeat_until(page, "#lookup", "All 3 owners agree", lambda: look_up(page, MARKUP))
        expect(page.locator("#hot-keys a").first).to_be_visible()
        visitor.screenshot(page, "keys")
        page.get_by_role("link", name="<img 1").click()
        expect(page.locator("#value")).to_contain_text("0000  ff 00")
        page.get_by_role("button", name="Delete all with this prefix").click()
        expect(page.get_by_role("dialog")).to_contain_text("Database 0 has 4 keys with the prefix <img")
        assert cluster.request("GET", MARKUP) and page.locator("img, body script").count() == 0
        page.get_by_role("button", name="Delete 4 keys").click()
        expect(page.locator("#notice")).to_have_text("Deleted 4 keys from database 0.")
        assert cluster.request("GET", MARKUP) is None


def usage_names_the_largest_and_busiest_key(visitor: Visitor, cluster: Cluster) -> None:
    key = f"report:{MARKUP}"
    cluster.request("PUT", key, b"x" * 900_000)
    for _ in range(30):
        cluster.request("GET", key)
    with visitor.page(cluster.url(1)) as page:
        page.get_by_role("link", name="Usage").click()
        first_rows = {
            title: page.locator("section", has=page.get_by_role("heading", name=title, exact=True)).get_by_role("row").nth(1)
            for title in ("Memory by prefix", "Largest keys", "Keys with the most traffic (estimate)",
                          "Clients with the most traffic (estimate)")
        }
        for row, text in zip(first_rows.values(), ("report:", key, key, "127.0.0.1http"), strict=True):
            expect(row).to_contain_text(text)
        assert page.locator("img, body script").count() == 0
        visitor.screenshot(page, "usage")
        first_rows["Largest keys"].get_by_role("link").click()
        expect(page.locator("#lookup h2")).to_have_text(key)
    cluster.request("DELETE", key)


def binary_keys_are_changed_in_any_database(visitor: Visitor, cluster: Cluster) -> None:
    key = r"bin\xff\x00\\x41"
    with visitor.page(cluster.url(), "status of 400") as page:
        page.get_by_role("link", name="Keys").click()
        look_up(page, key, 7)
        page.get_by_label("New value").fill("größer")
        page.get_by_role("button", name="Set", exact=True).click()
        expect(page.locator("#value")).to_have_text("größer")
        for expiry, where, text in (("soon", "#notice", "ttl: "), ("2h", "#lookup", re.compile("in [12] h"))):
            page.get_by_label("Expiry").fill(expiry)
            page.get_by_role("button", name="Change expiry").click()
            expect(page.locator(where)).to_contain_text(text)
        page.locator("#browse-form").get_by_label("Database").fill("7")
        page.get_by_role("button", name="List").click()
        expect(page.locator("#browse a")).to_have_text([key])
        page.get_by_role("button", name="Delete", exact=True).click()
        page.get_by_role("dialog").get_by_role("button", name="Delete").click()
        expect(page.locator("#lookup")).to_contain_text("This key has no value")


def a_pattern_lists_sorted_keys_with_details(visitor: Visitor, cluster: Cluster) -> None:
    for key in ("user:10:name", "user:9:name", "user:9:mail"):
        cluster.request("PUT", key, b"Ada")
    with visitor.page(cluster.url()) as page:
        page.get_by_role("link", name="Keys").click()
        page.get_by_label("Prefix or pattern").fill("user:*:name")
        page.keyboard.press("Enter")
        expect(page.locator("#browse a")).to_have_text(["user:9:name", "user:10:name"])
        expect(page.locator("#browse td")).to_contain_text(["user:9:name", "bytes", "3 B", "min"])
        visitor.screenshot(page, "list")


def another_site_cannot_flush(visitor: Visitor, cluster: Cluster) -> None:
    def form(handler: http.server.BaseHTTPRequestHandler) -> None:
        handler.send_response(200)
        handler.send_header("Content-Type", "text/html")
        handler.end_headers()
        handler.wfile.write(f'<form method="post" action="{cluster.url()}v1/flush"><button>Go</button></form>'.encode())

    cluster.request("PUT", "kept", b"yes")
    with served(form) as port, visitor.browser.new_context() as context:
        page = context.new_page()
        page.goto(f"http://127.0.0.1:{port}/")
        with page.expect_response(f"{cluster.url()}v1/flush", timeout=1000 * PATIENCE_SECONDS) as response:
            page.get_by_role("button").click()
        assert (response.value.status, cluster.request("GET", "kept")) == (403, b"yes")


def the_page_works_behind_a_proxy_with_a_prefix(visitor: Visitor, cluster: Cluster) -> None:
    def forward(handler: http.server.BaseHTTPRequestHandler) -> None:
        body = handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", cluster.ports[0]["http_port"])) as connection:
            headers = {**handler.headers, "Via": "1.1 proxy"}
            connection.request(handler.command, handler.path.removeprefix("/cache"), body, headers)
            response = connection.getresponse()
            handler.send_response_only(response.status)
            for name, value in response.getheaders():
                handler.send_header(name, value)
            with contextlib.suppress(ConnectionError):
                handler.end_headers()
                handler.wfile.write(response.read())

    with served(forward) as port, visitor.page(f"http://localhost:{port}/cache/") as page:
        page.get_by_role("link", name="Nodes").click()
        expect(page.get_by_role("button", name="Drain node1")).to_be_disabled()
        page.get_by_role("link", name="Keys").click()
        expect(page.locator("#hot-keys")).to_contain_text("Only operators see the names of hot keys")
        look_up(page, "proxied")
        page.get_by_label("New value").fill("yes")
        page.get_by_role("button", name="Set", exact=True).click()
        expect(page.locator("#value")).to_have_text("yes")


def the_page_reports_a_killed_node_and_survives_its_own(visitor: Visitor, cluster: Cluster) -> None:
    with visitor.page(cluster.url(), "Failed to load resource: net::ERR_") as page:
        page.get_by_role("button", name="1 min", exact=True).click()
        cluster.local("kill", "2")
        sentence = (f"^node2 is unreachable since {TIME}; no data is lost; check the network to node2; "
                    "start node2 if stopped, and don't stop another node$")
        expect(page.get_by_role("status")).to_have_text(re.compile(sentence))
        expect(page.get_by_role("row", name="node2 is down")).to_be_visible()
        visitor.screenshot(page, "node-loss")
        page.get_by_role("link", name="Events").click()
        expect(page.locator("svg.chart line.critical").first).to_be_attached()
        visitor.screenshot(page, "events")
        cluster.local("start", "2", "--timeout", "5m")
        expect(page.get_by_role("status")).to_contain_text("any one may be stopped")
        tab_to(page, "Nodes")
        page.keyboard.press("Enter")
        expect(page.get_by_role("button", name="Drain node1")).to_be_enabled()
        tab_to(page, "Drain node1")

        def open_dialog() -> None:
            page.keyboard.press("Escape")
            expect(page.get_by_role("dialog")).to_be_hidden()
            expect(page.get_by_role("status")).to_contain_text("3 of 3 nodes are up")
            page.get_by_role("button", name="Drain node1").press("Enter")
            expect(page.get_by_role("dialog")).to_be_visible()

        repeat_until(page, "dialog", "Each key then has 2 replicas", open_dialog)
        visitor.screenshot(page, "drain")
        tab_to(page, "Drain node1")
        page.keyboard.press("Enter")
        expect(page.get_by_role("status")).to_contain_text("node1, which serves this page, has not answered since")
        expect(page.get_by_role("row").last).to_contain_text("node3")
        expect(page.get_by_role("link", name="node3")).to_have_attribute("href", re.compile(f"^{cluster.url(2)}#nodes"))
        visitor.screenshot(page, "no-answer")


def users_sign_in_over_tls(visitor: Visitor, cluster: Cluster) -> None:
    users, certificate, key = (str(cluster.directory / name) for name in ("users.yaml", "tls.crt", "tls.key"))
    options = ("-x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=localhost "
               "-addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE")
    subprocess.run(["openssl", "req", *options.split(), "-out", certificate, "-keyout", key], check=True,
                   capture_output=True)
    tokens = {name: cluster.command("user", "new", name, "--users", users, *rights).strip()
              for name, rights in (("guest", ()), ("reader", ("--right", "read")), ("root", ("--right", "admin")))}
    os.environ["SHARD_CACHE_TOKEN_FILE"] = str(cluster.directory / "token")
    (cluster.directory / "token").write_text(tokens["root"])
    files = (f"security.users_file={users}", f"security.certificate_file={certificate}", f"security.key_file={key}")
    with cluster.running(1, *files), visitor.page(cluster.url(scheme="https")) as page:
        def sign_in(token: str) -> None:
            page.get_by_label("Token").fill(token)
            page.keyboard.press("Enter")

        sign_in("wrong")
        expect(page.locator("#login-error")).to_have_text("This is not the token of a user.")
        visitor.screenshot(page, "sign-in")
        sign_in(tokens["guest"])
        expect(page.get_by_role("status")).to_have_text("access denied: this requires the `read` permission")
        expect(page.locator("#view")).to_be_empty()
        page.get_by_role("button", name="Sign out guest").click()
        sign_in(f" {tokens['reader']} ")
        expect(page.get_by_role("row", name="node1 has a certificate that expires within 2 days")).to_be_visible()
        page.get_by_role("link", name="Usage").click()
        expect(page.locator("#view")).to_contain_text("this requires the `admin` permission")
        page.get_by_role("link", name="Keys").click()
        look_up(page, "k")
        expect(page.locator("#lookup")).to_contain_text("You cannot change keys")
        expect(page.locator("#change-form")).to_be_hidden()
        page.get_by_role("button", name="Sign out reader").click()
        sign_in(tokens["root"])
        page.get_by_label("New value").fill("v")
        page.get_by_role("button", name="Set", exact=True).click()
        expect(page.locator("#value")).to_have_text("v")


def passes(check: Callable[[Visitor, Cluster], None], visitor: Visitor, cluster: Cluster) -> bool:
    try:
        check(visitor, cluster)
    except Exception:
        print(f"FAILED {check.__name__}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok {check.__name__}", flush=True)
    return True


def run_checks(binary: str, chromium: str, screenshots: pathlib.Path) -> list[bool]:
    expect.set_options(timeout=1000 * PATIENCE_SECONDS)
    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        visitor = Visitor(playwright.chromium.launch(executable_path=chromium), screenshots)
        cluster = Cluster(binary, pathlib.Path(directory))
        with cluster.running(3), cluster.loaded(3, "ycsb-b", "--keys", "500"), cluster.loaded(1, "get", "--keys", "1"):
            results = [passes(check, visitor, cluster) for check in (
                keys_and_values_stay_text, binary_keys_are_changed_in_any_database, another_site_cannot_flush,
                a_pattern_lists_sorted_keys_with_details, the_page_works_behind_a_proxy_with_a_prefix,
                usage_names_the_largest_and_busiest_key, views_show_a_healthy_cluster,
                the_page_reports_a_killed_node_and_survives_its_own)]
        return [*results, passes(users_sign_in_over_tls, visitor, cluster)]


def namespace_prefix() -> list[str]:
    """Returns the words that run a command in a new network namespace, or none if this machine cannot create one."""
    prefix = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else []),
              "sh", "-c", 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"', "sh"]
    works = shutil.which("unshare") and subprocess.run([*prefix, "true"], check=False).returncode == 0
    return prefix if works else []


def main() -> int:
    target = run.binary().parent.parent
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(run.ROOT / "shard-cache"))
    parser.add_argument("--screenshots", type=pathlib.Path, default=target / "screenshots")
    parser.add_argument("--own-python", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    chromium = shutil.which("chromium") or shutil.which("chromium-browser")
    if chromium is None:
        print("Chromium is not installed")
        return 77
    if not arguments.own_python:
        python = run.virtual_environment(target / "python-console", pathlib.Path(__file__).with_name("requirements.txt"))
        command = [*namespace_prefix(), str(python), __file__, "--own-python", *sys.argv[1:]]
        return subprocess.run(command, check=False).returncode
    arguments.screenshots.mkdir(parents=True, exist_ok=True)
    results = run_checks(arguments.binary, chromium, arguments.screenshots)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
