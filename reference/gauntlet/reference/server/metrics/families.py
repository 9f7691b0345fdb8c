"""Builds Prometheus metrics from plain numbers, and writes them in the text exposition format (0.0.4).

prometheus-client's own writer is not used, because it cannot write etcd's counters whose names do not end in
`_total`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from functools import lru_cache

from gauntlet.reference.server.metrics.tally import Histogram
from prometheus_client.metrics_core import Metric

Labels = tuple[str, ...]


def counter(name: str, words: str, value: float | None = None) -> Metric:
    return _single(name, words, "counter", value)


def gauge(name: str, words: str, value: float | None = None) -> Metric:
    return _single(name, words, "gauge", value)


def labelled[Key: Labels](
    name: str, words: str, kind: str, labels: Labels, values: Mapping[Key, float]
) -> Metric:
    """Returns a counter or gauge (`kind`) with one sample for each tuple of label values in `values`."""
    metric = Metric(name, words, kind)
    for key, value in values.items():
        metric.add_sample(name, dict(zip(labels, key, strict=True)), value)
    return metric


def histogram[Key: Labels](
    name: str, words: str, values: Mapping[Key, Histogram] | Histogram, labels: Labels = ()
) -> Metric:
    metric = Metric(name, words, "histogram")
    ones: Iterable[tuple[Labels, Histogram]]
    ones = [((), values)] if isinstance(values, Histogram) else values.items()
    for key, one in ones:
        named = dict(zip(labels, key, strict=True))
        running = 0
        for bound, count in zip((*one.bounds, math.inf), one.counts, strict=True):
            running += count
            metric.add_sample(f"{name}_bucket", {**named, "le": _number(bound)}, running)
        metric.add_sample(f"{name}_sum", named, one.sum)
        metric.add_sample(f"{name}_count", named, running)
    return metric


def text(metrics: Iterable[Metric]) -> bytes:
    """Renders metrics in Prometheus's text format, with names and labels sorted as Go's client does."""
    lines: list[str] = []
    for name, metric in sorted((_header_name(metric), metric) for metric in metrics if metric.samples):
        lines.append(f"# HELP {name} {_escape(metric.documentation)}\n")
        lines.append(f"# TYPE {name} {_KINDS.get(metric.type, metric.type)}\n")
        for sample in metric.samples:
            lines.append(f"{sample.name}{_braced(tuple(sample.labels.items()))} {_number(sample.value)}\n")
    return "".join(lines).encode()


@lru_cache(maxsize=8192)  # a page has thousands of samples, whose labels seldom change
def _braced(labels: tuple[tuple[str, str], ...]) -> str:
    """Renders a sample's labels as `{name="value",...}`, or as "" if it has none."""
    pairs = ",".join(
        f'{key}="{_escape(value).replace(_QUOTE, _ESCAPED_QUOTE)}"'
        for key, value in sorted(labels, key=_label_order)
    )
    return f"{{{pairs}}}" if pairs else ""


def _label_order(label: tuple[str, str]) -> tuple[bool, str]:
    """Returns the key that sorts labels by name, with the bucket bound `le` last."""
    return label[0] == "le", label[0]


_QUOTE, _ESCAPED_QUOTE = '"', '\\"'
_KINDS = {"unknown": "untyped", "info": "gauge", "stateset": "gauge", "gaugehistogram": "histogram"}


def _header_name(metric: Metric) -> str:
    """Returns the name for a metric's HELP and TYPE lines.

    For a counter this is the sample's name, since prometheus-client stores its own without their suffix.
    """
    return str(metric.samples[0].name) if metric.type in ("counter", "info") else str(metric.name)


def _single(name: str, words: str, kind: str, value: float | None) -> Metric:
    metric = Metric(name, words, kind)
    if value is not None:
        metric.add_sample(name, {}, value)
    return metric


def _number(value: float) -> str:
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    if math.isnan(value):
        return "NaN"
    return str(int(value)) if value == int(value) and abs(value) < 1e15 else repr(float(value))


def _escape(words: str) -> str:
    return words.replace("\\", "\\\\").replace("\n", "\\n")
