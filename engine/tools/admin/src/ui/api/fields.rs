//! The JSON fields that several routes share.

use crate::ui::history::{Point, Series};
use crate::ui::snapshot::{Partition, total};
use crate::ui::state::Console;
use runtime::clock;
use serde_json::{Value, json};

/// The number of points in the small curves of a table.
const TREND_POINTS: usize = 40;

pub(super) fn offset(offset: Option<i64>) -> Value {
    json!(offset.map(|offset| offset.to_string()))
}

pub(super) fn rounded(value: Option<f64>) -> Value {
    json!(value.map(|value| (value * 100.0).round() / 100.0))
}

/// The field `name` has the sum if every value is known, and `name_at_least` that of the known ones.
pub(super) fn sum(name: &str, values: impl Iterator<Item = Option<i64>> + Clone) -> Value {
    let at_least = total(values.clone());
    let exact = at_least.filter(|_| values.into_iter().all(|value| value.is_some()));
    json!({ name: exact, format!("{name}_at_least"): at_least })
}

/// The fields of two objects in one.
pub(super) fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

pub(super) fn history(console: &Console, series: &Series) -> Value {
    let point = |(time_ms, point): (i64, Point)| {
        json!({
            "time_ms": time_ms,
            "lag": point.lag,
            "records_in_per_second": rounded(point.rate_in),
            "records_out_per_second": rounded(point.rate_out),
        })
    };
    let gap = console.is_outdated().then(|| (clock::unix_ms(), Point::default()));
    console.history.borrow().last(series, usize::MAX).into_iter().chain(gap).map(point).collect()
}

pub(super) fn trend(console: &Console, series: &Series, value: fn(&Point) -> Value) -> Value {
    let points = console.history.borrow().last(series, TREND_POINTS);
    points.iter().map(|(_, point)| value(point)).collect()
}

pub(super) fn partition(topic: &str, index: i32, partition: &Partition) -> Value {
    json!({
        "topic": topic,
        "partition": index,
        "leader": partition.leader,
        "replicas": partition.replicas,
        "isr": partition.isr,
        "start_offset": offset(partition.start),
        "end_offset": offset(partition.end),
        "bytes": partition.bytes,
        "records_in_per_second": rounded(partition.rate),
    })
}
