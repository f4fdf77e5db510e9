//! Reads the exceptions of compat/differences.toml, and decides whether one accepts a difference.
//! The header of that file describes the patterns.

use super::answer::Fields;

/// One run of the test against one Kafka cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    OneNode,
    Acls,
    ThreeNodes,
}

/// One pattern of `differs` for one API. An entry of the file can list several of both.
struct Exception {
    api: String,
    differs: String,
    when: Vec<String>,
    pass: Pass,
    is_used: bool,
}

/// The exceptions that apply in one pass.
pub(crate) struct Exceptions {
    pass: Pass,
    all: Vec<Exception>,
}

/// The text that each variable of an exception has matched so far.
type Bound<'a> = Vec<(&'a str, &'a str)>;

/// Returns every way in which `pattern` matches the whole of `text`.
fn bind<'a>(pattern: &'a str, text: &'a str, bound: &Bound<'a>) -> Vec<Bound<'a>> {
    let Some((literal, rest)) = pattern.split_once('$') else {
        return Vec::from_iter((pattern == text).then(|| bound.clone()));
    };
    let Some(text) = text.strip_prefix(literal) else { return Vec::new() };
    let (name, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_lowercase).count());
    if let Some((_, value)) = bound.iter().find(|(known, _)| *known == name) {
        return text.strip_prefix(value).map_or(Vec::new(), |text| bind(rest, text, bound));
    }
    let longest = text.find(['[', ']', '|']).unwrap_or(text.len());
    let follows = rest.split('$').next().unwrap_or_default();
    let ends = (1..=longest).filter(|end| text.get(*end..).is_some_and(|t| t.starts_with(follows)));
    ends.flat_map(|end| bind(rest, &text[end..], &[&bound[..], &[(name, &text[..end])]].concat()))
        .collect()
}

/// Whether all conditions hold with the same values of their variables.
fn hold<'a>(conditions: &'a [String], facts: &'a [String], bound: &Bound<'a>) -> bool {
    let Some((first, rest)) = conditions.split_first() else { return true };
    let matches = |pattern: &'a str| facts.iter().flat_map(move |fact| bind(pattern, fact, bound));
    match first.strip_prefix("not ") {
        Some(pattern) => matches(pattern).next().is_none() && hold(rest, facts, bound),
        None => matches(first).any(|bound| hold(rest, facts, &bound)),
    }
}

/// Converts fields into the lines that conditions match, such as `request.validate_only: true`.
pub(crate) fn facts(source: &str, fields: &Fields) -> Vec<String> {
    fields.iter().map(|(path, value)| format!("{source}{path}: {value}")).collect()
}

fn read_entry(entry: &toml::Table) -> Result<Vec<Exception>, String> {
    let is_known = |key: &&String| ["api", "differs", "when", "pass", "reason"].contains(&&***key);
    if let Some(key) = entry.keys().find(|key| !is_known(key)) {
        return Err(format!("the key {key} is unknown"));
    }
    let texts = |key: &str| {
        let value = entry.get(key).ok_or(format!("{key} is missing"))?;
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let text = |value: &toml::Value| Some(value.as_str().filter(|t| !t.is_empty())?.to_owned());
        let texts: Option<Vec<String>> = values.iter().map(text).collect();
        texts.filter(|texts| !texts.is_empty()).ok_or(format!("{key} has no text"))
    };
    let (apis, patterns, when, _) =
        (texts("api")?, texts("differs")?, texts("when")?, texts("reason")?);
    let pass = match entry.get("pass").map(toml::Value::as_str) {
        None => Pass::OneNode,
        Some(Some("acls")) => Pass::Acls,
        Some(Some("three nodes")) => Pass::ThreeNodes,
        Some(_) => return Err("pass is neither \"acls\" nor \"three nodes\"".to_owned()),
    };
    let is_about = |sources: &[&str], condition: &str| {
        let source = condition.trim_start_matches("not ").split(['.', ':']).next();
        sources.contains(&source.unwrap_or_default())
    };
    if let Some(odd) = when.iter().find(|c| !is_about(&["request", "state", "kafka", "weir"], c)) {
        return Err(format!("`{odd}` is not about request, state, kafka or weir"));
    }
    if !when.iter().any(|condition| is_about(&["request", "state"], condition)) {
        return Err("no condition is about the request or the state".to_owned());
    }
    let pairs = apis.iter().flat_map(|api| patterns.iter().map(move |differs| (api, differs)));
    let exception = |(api, differs): (&String, &String)| Exception {
        api: api.clone(),
        differs: differs.clone(),
        when: when.clone(),
        pass,
        is_used: false,
    };
    Ok(pairs.map(exception).collect())
}

impl Exceptions {
    pub(crate) fn of(pass: Pass) -> Self {
        Self::read(include_str!("../../compat/differences.toml"), pass).unwrap()
    }

    fn read(text: &str, pass: Pass) -> Result<Self, String> {
        let file: toml::Table = text.parse().map_err(|error| format!("{error}"))?;
        let entries = file.get("difference").and_then(toml::Value::as_array);
        let mut all = Vec::new();
        for entry in entries.filter(|_| file.len() == 1).ok_or("expected only [[difference]]")? {
            let entry = entry.as_table().ok_or("expected only [[difference]]")?;
            all.extend(read_entry(entry).map_err(|why| format!("{why} in {entry:?}"))?);
        }
        all.retain(|one| one.pass == pass || (one.pass, pass) == (Pass::OneNode, Pass::Acls));
        Ok(Self { pass, all })
    }

    /// Returns the differences that no exception accepts. The first exception that accepts a
    /// difference counts as used, so one that repeats an earlier exception stays unused.
    pub(crate) fn unlisted(
        &mut self,
        api: &str,
        mut differences: Vec<String>,
        facts: &[String],
    ) -> Vec<String> {
        differences.retain(|line| {
            let accepts = |one: &Exception| {
                let ways = bind(&one.differs, line, &Vec::new());
                ways.iter().any(|bound| hold(&one.when, facts, bound))
            };
            let found = self.all.iter_mut().find(|one| one.api == api && accepts(one));
            found.map(|one| one.is_used = true).is_none()
        });
        differences
    }

    /// Describes each exception of this pass that has accepted no difference yet.
    pub(crate) fn unused(&self) -> Vec<String> {
        let unused = self.all.iter().filter(|one| one.pass == self.pass && !one.is_used);
        unused.map(|one| format!("{}: unused exception {}", one.api, one.differs)).collect()
    }

    /// The numbers and strings that the exceptions of this API name, on either side of a difference.
    pub(crate) fn values(&self, api: &str) -> Vec<String> {
        let of_api = self.all.iter().filter(|one| one.api == api);
        let pairs = of_api.filter_map(|one| Some(one.differs.split_once(": ")?.1));
        let values = pairs.flat_map(|pair| pair.split(" | "));
        let is_plain = |value: &&str| value.starts_with('"') || value.parse::<i64>().is_ok();
        values.filter(is_plain).map(str::to_owned).collect()
    }
}

const ENTRY: &str = "[[difference]]\napi = 'A'\nreason = 'r'\ndiffers = '.list[$k].code: 1 | 2'\n";

#[test]
fn exception_without_a_condition_or_with_an_unknown_key_is_refused() {
    for (rest, why) in [
        ("", "when is missing"),
        ("when = []", "when has no text"),
        ("when = 'kafka.code: 1'", "no condition is about the request or the state"),
        ("when = 'not requests.a: 1'", "`not requests.a: 1` is not about"),
        ("when = 'request.a: 1'\nrequest = 'v4'", "the key request is unknown"),
        ("when = 'request.a: 1'\npass = 'never'", "pass is neither"),
    ] {
        let error = Exceptions::read(&format!("{ENTRY}{rest}"), Pass::OneNode).err().unwrap();
        assert!(error.starts_with(why), "{error}");
    }
}

#[test]
fn exception_needs_the_whole_difference_and_every_condition_and_is_unused_until_then() {
    let text = format!("{ENTRY}when = ['request.list[$k]: there', 'not state.old[$k]: there']");
    let mut exceptions = Exceptions::read(&text, Pass::OneNode).unwrap();
    let facts = ["request.list[a]: there", "request.list[b]: there", "state.old[b]: there"];
    let facts = facts.map(str::to_owned);
    for (api, line) in [
        ("B", ".list[a].code: 1 | 2"),
        ("A", ".list[a].code: 1 | 22"),
        ("A", ".outer.list[a].code: 1 | 2"),
        ("A", ".list[a].inner[a].code: 1 | 2"),
        ("A", ".list[b].code: 1 | 2"),
        ("A", ".list[c].code: 1 | 2"),
    ] {
        assert_eq!(exceptions.unlisted(api, vec![line.to_owned()], &facts), [line]);
    }
    assert_eq!(exceptions.unused(), ["A: unused exception .list[$k].code: 1 | 2"]);
    assert!(exceptions.unlisted("A", vec![".list[a].code: 1 | 2".to_owned()], &facts).is_empty());
    assert!(exceptions.unused().is_empty());
}
