"""Draws the curves of `bench/scale`. Reads them as JSON from stdin, and writes the picture to the path in its argument."""

import json
import sys

import matplotlib
from matplotlib.figure import Figure

# For each panel, the title of the vertical axis and the points (nodes, value) of each curve.
Panels = dict[str, dict[str, list[tuple[int, float]]]]


def draw(panels: Panels, path: str) -> None:
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "scale", "font.size": 9})
    figure = Figure(figsize=(9, 3.6), layout="constrained")
    for number, (title, curves) in enumerate(panels.items(), 1):
        axes = figure.add_subplot(1, len(panels), number, title=title, xlabel="nodes")
        for name, points in curves.items():
            sizes, values = zip(*points, strict=True)
            axes.plot(sizes, values, marker="o", label=name)
            axes.set_xticks(sizes)
        axes.set(xlim=(0, None), ylim=(0, None))
        axes.grid(alpha=0.3)
        axes.legend()
    figure.savefig(path, metadata={"Date": None})


if __name__ == "__main__":
    draw(json.load(sys.stdin), sys.argv[1])
