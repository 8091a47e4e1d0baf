"""The chart: one panel per metric, drawn from the records of the windows and alerts topics."""

from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch

from aggregator import THRESHOLDS, WINDOW_MS

PANELS = {
    "host_cpu_percent": "Host CPU (% of all cores)",
    "host_memory_mib": "Host memory in use (MiB)",
    "service_memory_mib": "Resident memory of the service (MiB)",
}
MEAN = {"color": "#1d5fa8", "linewidth": 2}
RANGE = {"color": "#1d5fa8", "alpha": 0.18, "linewidth": 0}
THRESHOLD = {"color": "#c62f2f", "linewidth": 1, "linestyle": "--"}
FIRING = {"color": "#c62f2f", "alpha": 0.09, "linewidth": 0}


def draw(windows, alerts, path):
    """Writes the chart to `path`. Both lists must be sorted by `start`."""
    origin = windows[0]["start"]

    def seconds(time_ms):
        return (time_ms - origin) / 1000

    end = seconds(windows[-1]["start"] + WINDOW_MS)
    figure = Figure(figsize=(9, 7), layout="constrained")
    figure.get_layout_engine().set(h_pad=0.1, w_pad=0.15)
    panels = figure.subplots(len(PANELS), sharex=True)
    for axes, (metric, title) in zip(panels, PANELS.items(), strict=True):
        series = [window for window in windows if window["metric"] == metric]
        edges = [seconds(window["start"] + offset) for window in series for offset in (0, WINDOW_MS)]
        low, mean, high = ([w[name] for w in series for _ in range(2)] for name in ("min", "mean", "max"))
        axes.fill_between(edges, low, high, **RANGE)
        axes.plot(edges, mean, **MEAN)
        if metric in THRESHOLDS:
            axes.axhline(THRESHOLDS[metric], **THRESHOLD)
            axes.set_ylim(0, 1.1 * max(*high, THRESHOLDS[metric]))
        # The states alternate, starting with "firing". The last alert may still be firing at the end.
        changes = [seconds(alert["start"]) for alert in alerts if alert["metric"] == metric]
        for fired, resolved in zip(changes[::2], [*changes[1::2], end], strict=False):
            axes.axvspan(fired, resolved, **FIRING)
        axes.set_title(title, loc="left", fontsize=11, fontweight="bold")
        axes.spines[["top", "right", "left"]].set_visible(False)
        axes.tick_params(axis="y", length=0)
        axes.ticklabel_format(axis="y", style="plain", useOffset=False)
        axes.locator_params(axis="y", nbins=5)
        axes.grid(axis="y", color="#e4e4e4")
        axes.set_axisbelow(True)
    panels[-1].set(xlim=(0, end), xlabel="Event time (seconds)")
    panels[-1].locator_params(axis="x", integer=True, steps=[2, 4, 10])
    legend = [
        Line2D([], [], label=f"mean of a {WINDOW_MS / 1000:g} s window", **MEAN),
        Patch(label="minimum to maximum", **RANGE),
        Line2D([], [], label="threshold", **THRESHOLD),
        Patch(label="alert firing", **FIRING),
    ]
    figure.legend(handles=legend, loc="outside upper center", ncols=len(legend), frameon=False)
    figure.savefig(path, dpi=130)
