//! The files of the page, embedded in the program.

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the content type and the content of each file.
const FILES: [(&str, &str, &str); 18] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/acls.js", SCRIPT, include_str!("page/acls.js")),
    ("/api.js", SCRIPT, include_str!("page/api.js")),
    ("/chart.js", SCRIPT, include_str!("page/chart.js")),
    ("/cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/format.js", SCRIPT, include_str!("page/format.js")),
    ("/groups.js", SCRIPT, include_str!("page/groups.js")),
    ("/links.js", SCRIPT, include_str!("page/links.js")),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/paging.js", SCRIPT, include_str!("page/paging.js")),
    ("/quotas.js", SCRIPT, include_str!("page/quotas.js")),
    ("/records.js", SCRIPT, include_str!("page/records.js")),
    ("/session.js", SCRIPT, include_str!("page/session.js")),
    ("/topics.js", SCRIPT, include_str!("page/topics.js")),
    ("/widgets.js", SCRIPT, include_str!("page/widgets.js")),
];

/// The content type and the content of the file at a path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    FILES.into_iter().find(|file| file.0 == path).map(|(_, kind, content)| (kind, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_import_is_embedded_and_no_script_parses_markup() {
        for (path, _, content) in FILES {
            for import in content.split("from \".").skip(1) {
                let target = import.split('"').next().unwrap();
                assert!(find(target).is_some(), "{path} imports {target}");
            }
            for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"] {
                assert!(!content.contains(sink), "{path} uses {sink}");
            }
        }
    }
}
