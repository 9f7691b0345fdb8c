"""Writes report.html, a single self-contained file that presents a run and works offline."""

from __future__ import annotations

from gauntlet.harness.report.html_report import write_report

__all__ = ["write_report"]
