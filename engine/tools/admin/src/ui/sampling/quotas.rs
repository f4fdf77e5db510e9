//! Samples the quotas and the brokers' throttle metrics. Each source has its own loop, so that a
//! slow one delays no other.

use crate::quota::{self, DescribeError, Quota};
use crate::ui::state::Console;
use crate::ui::throttling::Throttling;
use client::Cluster;
use http::HttpRequest;
use runtime::timer;
use std::rc::Rc;

pub(super) async fn describe_forever(console: Rc<Console>) {
    let mut cluster = None;
    loop {
        let quotas = describe(&console, &mut cluster).await;
        console.quotas.replace(Some(quotas));
        timer::sleep(console.interval).await;
    }
}

async fn describe(
    console: &Console,
    kept: &mut Option<Cluster>,
) -> Result<Vec<Quota>, DescribeError> {
    if let Some(cluster) = kept {
        match quota::describe(cluster).await {
            // The broker may have restarted, or closed the idle connection.
            Err(error) if !error.is_denied => *kept = None,
            result => return result,
        }
    }
    let cluster = Cluster::open_first(&console.servers(), &console.settings).await?;
    quota::describe(kept.insert(cluster)).await
}

pub(super) async fn scrape_forever(console: Rc<Console>, address: String) {
    loop {
        let mut scraped = scrape(&console, &address).await;
        if let (Ok(now), Some(Some(Ok(previous)))) =
            (&mut scraped, console.throttling.borrow().get(&address))
        {
            now.compare_with(previous);
        }
        console.throttling.borrow_mut().insert(address.clone(), Some(scraped));
        timer::sleep(console.interval).await;
    }
}

async fn scrape(console: &Console, address: &str) -> Result<Throttling, String> {
    let request = HttpRequest::get(address)?.path("/metrics").timeout(console.settings.timeout());
    let page = request.send().await?;
    Throttling::parse(&page).ok_or_else(|| {
        "the page has no quota metrics; use the weir.metrics.listen address of a broker".to_owned()
    })
}
