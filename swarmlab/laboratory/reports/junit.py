"""JUnit XML report: a suite for each candidate and baseline, a test for each judged metric or gate."""

import re
from collections.abc import Sequence
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from swarmlab.laboratory.ab.comparison import UNTESTED, Comparison
from swarmlab.laboratory.ab.metric_changes import INCONCLUSIVE, WORSE, MetricChange
from swarmlab.laboratory.ab.regression import UNJUDGED
from swarmlab.laboratory.ab.site_replay import to_metric_name
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.reports.aim_text import aim_lines
from swarmlab.laboratory.reports.report_text import (
    comparison_heading,
    describe_conditions,
    format_interval,
    format_number,
    format_values,
    to_shown_verdict,
)

#: Characters that XML 1.0 forbids.
_FORBIDDEN = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def junit_report(*reports: TrialReport, workloads: Sequence[str] = ()) -> str:
    """Return the report: worse metrics and failed gates fail, inconclusive ones are skipped, failed runs are errors.

    The first suite has the property "aim" for all. `workloads` are short names of the reports' workloads.
    """
    workloads = workloads or [report.plan.setting.workload for report in reports]
    aims = " ".join(aim_lines([report.for_readers() for report in reports], workloads))
    root = Element("testsuites", name="swarmlab ab")
    for report, comparison in [(one, each) for one in reports for each in one.all_comparisons]:
        setting = report.plan.setting
        where = f" on {setting.workload} {setting.cluster}".rstrip() if len(reports) > 1 else ""
        suite = SubElement(root, "testsuite", name=_clean(comparison_heading(comparison) + where))
        properties = SubElement(suite, "properties")
        if report.replay is not None:
            SubElement(properties, "property", name="replay", value=report.replay.describe())
        SubElement(properties, "property", name="summary", value=_clean(comparison.summary))
        if aims and len(root) == 1:
            SubElement(properties, "property", name="aim", value=_clean(aims))
        SubElement(properties, "property", name="conditions", value=_clean(describe_conditions(report)))
        SubElement(properties, "property", name="verdict", value=to_shown_verdict(report, comparison))
        for wait in comparison.waits:
            SubElement(properties, "property", name=_clean(to_metric_name(wait.metric)), value=_describe(wait))
        _cases(suite, comparison)
        arms = (comparison.baseline, comparison.candidate)
        for failure in report.failures:
            if failure.arm in arms:
                case = _case(suite, f"{failure.arm} at seed {failure.seed}")
                # A candidate whose jobs never end has a verdict, which new code passes.
                is_excused = report.plan.missing and failure.never_ends and failure.arm == comparison.candidate
                _add_outcome(case, "failure" if is_excused else "error", failure.error)
        if report.plan.missing:
            _skip_failures(suite)
        against = f" against {comparison.baseline}" if report.plan.baseline_count > 1 else ""
        for case in suite.findall("testcase"):
            case.set("classname", _clean(f"swarmlab.ab.{comparison.candidate}{against}{where}"))
        for name, tag in (("tests", "testcase"), ("failures", ".//failure"), ("errors", ".//error")):
            suite.set(name, str(len(suite.findall(tag))))
        suite.set("skipped", str(len(suite.findall(".//skipped"))))
    indent(root)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + tostring(root, encoding="unicode") + "\n"


def _cases(suite: Element, comparison: Comparison) -> None:
    """Add the test cases. If there are gates, only they and undone work can fail, as in the verdict."""
    if comparison.basis == UNJUDGED:
        _add_outcome(_case(suite, UNJUDGED), "failure", comparison.reason)
    if comparison.basis == UNTESTED:  # Its equal metrics would look like passed tests.
        _add_outcome(_case(suite, UNTESTED), "skipped", comparison.headline)
        return
    for gate in comparison.gates:
        case = _case(suite, gate.gate)
        if gate.verdict == "failed":
            _add_outcome(case, "failure", f"exceeds the threshold by {format_number(gate.excess)}")
        elif gate.verdict == INCONCLUSIVE:
            _add_outcome(case, "skipped", INCONCLUSIVE)
    for effect in comparison.effects:
        if not effect.counts or (comparison.gates and effect.metric not in comparison.undone):
            continue
        case = _case(suite, effect.metric)
        change = _describe(effect)
        if effect.verdict == WORSE == comparison.verdict:
            _add_outcome(case, "failure", f"worse: {change}")
        elif effect.verdict in (WORSE, INCONCLUSIVE):  # A gain may outweigh the loss.
            _add_outcome(case, "skipped", f"{INCONCLUSIVE}: {change}")
        else:
            SubElement(case, "system-out").text = f"{effect.verdict}: {change}"


def _skip_failures(suite: Element) -> None:
    """Turn the failed tests into skipped ones, since the job passes."""
    for case in suite.findall("testcase"):
        for failure in case.findall("failure"):
            case.remove(failure)
            _add_outcome(case, "skipped", f"new code passes with any verdict; {failure.text}")


def _add_outcome(case: Element, kind: str, reason: str) -> None:
    """Mark a test case as "failure", "error" or "skipped". GitLab shows only the content, not the attribute."""
    SubElement(case, kind, message=_clean(reason)).text = _clean(reason)


def _describe(effect: MetricChange) -> str:
    return f"{format_values(effect)}: {format_interval(effect)}"


def _case(suite: Element, name: str) -> Element:
    return SubElement(suite, "testcase", name=_clean(name))


def _clean(text: str) -> str:
    return _FORBIDDEN.sub("?", text)
