// Draws sampled history as SVG curves. A missing value or a pause in sampling leaves a gap.

import { h } from "./dom.js";
import { clock, compact } from "./format.js";
import { card } from "./widgets.js";

const BOX = { viewBox: "0 0 100 100", preserveAspectRatio: "none" };

/** The smallest round number that is at least `value`. */
function axisTop(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 1.5, 2, 3, 4, 6, 8, 10].map((step) => step * power).find((top) => top >= value);
}

function curves(xs, values, top, tone) {
  const runs = [[]];
  values.forEach((value, index) => {
    if (value == null) runs.push([]);
    else runs.at(-1).push([xs[index].toFixed(2), (100 - (100 * value) / top).toFixed(2)]);
  });
  const drawn = runs.filter((run) => run.length);
  const line = (run) => `M${run[0]}L${run.join("L")}`;
  return [
    h("path", { class: `area ${tone}`, d: drawn.map((run) => `${line(run)}V100H${run[0][0]}Z`).join("") }),
    h("path", { class: `curve ${tone}`, d: drawn.map(line).join("") }),
  ];
}

export function sparkline(values, tone = "first") {
  if (!values) return null;
  const xs = values.map((_, index) => (100 * index) / Math.max(values.length - 1, 1));
  return h("svg", { ...BOX, class: "spark", "aria-hidden": "true" }, curves(xs, values, Math.max(1, ...values), tone));
}

/** A card with curves. Each series is [label, field of a point, format]. Pointing shows past values. */
export function chart(page, title, points, ...series) {
  if (points.length < 2) return card(title, null, h("p", { class: "empty" }, "The curve starts with the second sample."));
  const [from, to] = [points[0].time_ms, points.at(-1).time_ms];
  const xs = points.map((point) => (100 * (point.time_ms - from)) / (to - from || 1));
  const top = axisTop(Math.max(...series.flatMap(([, field]) => points.map((point) => point[field] ?? 0))));
  const pointer = page.state.pointer;
  const index = pointer == null ? points.length - 1 : xs.findLastIndex((x) => x <= pointer);
  const tones = ["first", "second"];
  const legend = h("div", { class: "legend" },
    pointer != null && h("span", {}, clock(points[index].time_ms)),
    series.map(([label, field, format], number) =>
      h("span", {}, h("i", { class: `dot ${tones[number]}` }), `${label} `, h("b", {}, format(points[index][field])))));
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    page.set("pointer", Math.max(0, (100 * (event.clientX - box.left)) / box.width));
  };
  const plot = h("svg", { ...BOX, role: "img", "aria-label": title, onpointermove, onpointerleave: () => page.set("pointer", null) },
    h("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
    series.map(([, field], number) => curves(xs, points.map((point) => point[field]), top, tones[number])),
    pointer != null && h("path", { class: "cursor", d: `M${xs[index]} 0V100` }));
  return card(title, legend, h("div", { class: "chart" },
    h("div", { class: "y" }, [top, top / 2, 0].map((value) => h("span", {}, compact(value)))),
    plot,
    h("div", { class: "x" }, [from, (from + to) / 2, to].map((time) => h("span", {}, clock(time))))));
}
