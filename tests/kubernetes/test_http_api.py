"""The HTTP API's Service."""


def test_an_exposed_api_is_reachable_by_its_service_name(namespace, release, traffic):
    release.install({"api": {"exposed": True, "allowedHosts": ["dwell.example.com"]}})
    with traffic, traffic.step("a request to the HTTP API"):
        traffic.start_script("http-api", "http_api.py", f"dwell-api.{namespace.name}.svc")
        namespace.wait_finished("http-api")
