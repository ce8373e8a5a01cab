"""Timing targets. Each compares two measurements of the same run, and needs an otherwise idle machine."""

import statistics
import time

from support.release import Release
from support.traffic import Traffic

DNS_RATIO_MAX = 1.3


def seconds(action):
    start = time.monotonic()
    action()
    return time.monotonic() - start


def test_a_dns_cache_does_not_slow_installs_or_rollouts(node, new_namespace, dwell_tag, client_image, record_property):
    def measure(label):
        # An install lasts only a few probe periods, so a single sample is too coarse.
        installs, release = [], None
        for _ in range(3):
            if release:
                release.namespace.delete()
            release = Release(new_namespace(), dwell_tag)
            installs.append(seconds(release.install))
        with Traffic(release, client_image, record_property) as traffic, traffic.step(f"rolling update, {label}"):
            rollout = seconds(release.roll)
        release.namespace.delete()
        return {"install": statistics.median(installs), "rolling update": rollout}

    with node.without_dns_cache():
        uncached = measure("no DNS cache")
    cached = measure("30 s DNS cache")
    ratios = {name: cached[name] / uncached[name] for name in cached}
    for name, ratio in ratios.items():
        record_property(name, f"{cached[name]:.1f} s cached, {uncached[name]:.1f} s uncached, ratio {ratio:.2f}")
    assert max(ratios.values()) <= DNS_RATIO_MAX
