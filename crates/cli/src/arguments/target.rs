//! Parsing of message handles and sequence numbers.

use anyhow::{Context, bail};
use dwell_client::Handle;

/// Parses the arguments that identify messages. They are either a queue name followed by sequence numbers, or message
/// handles (`NAMESPACE/QUEUE/SEQUENCE`).
pub fn sequences(namespace: &str, first: &str, others: &[String]) -> anyhow::Result<(String, Vec<u64>)> {
    // A queue name can look like a message handle (`NAMESPACE/QUEUE/SEQUENCE`), so treat the arguments as handles only
    // if every argument parses as a handle.
    if let Some(handles) = std::iter::once(first).chain(others.iter().map(String::as_str)).map(parse_handle).collect() {
        return single_queue(namespace, handles);
    }
    if others.is_empty() {
        bail!("no message specified; pass a sequence number, a handle such as {namespace}/{first}/7, or --message-id");
    }
    let explain =
        |text: &String| format!("invalid sequence number `{text}`; to select by message ID, use --message-id");
    let parse = |text: &String| text.parse().ok().with_context(|| explain(text));
    Ok((first.to_owned(), others.iter().map(parse).collect::<Result<_, _>>()?))
}

/// Like [`sequences`], but returns a handle for each message.
pub fn handles(namespace: &str, first: &str, others: &[String]) -> anyhow::Result<Vec<Handle>> {
    let (queue, sequences) = sequences(namespace, first, others)?;
    Ok(sequences
        .into_iter()
        .map(|sequence| Handle { namespace: String::new(), queue: queue.clone(), sequence })
        .collect())
}

/// Parses the arguments that identify a single message.
pub fn handle(namespace: &str, first: &str, sequence: Option<&String>) -> anyhow::Result<Handle> {
    let others: Vec<String> = sequence.into_iter().cloned().collect();
    let (queue, sequences) = sequences(namespace, first, &others)?;
    let [sequence] = sequences[..] else { bail!("specify exactly one message") };
    Ok(Handle { namespace: String::new(), queue, sequence })
}

fn single_queue(namespace: &str, handles: Vec<Handle>) -> anyhow::Result<(String, Vec<u64>)> {
    if let Some(Handle { namespace: other, .. }) = handles.iter().find(|handle| handle.namespace != namespace) {
        bail!("the handle belongs to namespace `{other}`, not `{namespace}`; use --namespace {other}");
    }
    let queue = handles.first().map(|handle| handle.queue.clone()).unwrap_or_default();
    if handles.iter().any(|handle| handle.queue != queue) {
        bail!("the message handles refer to different queues; run the command once per queue");
    }
    Ok((queue, handles.iter().map(|handle| handle.sequence).collect()))
}

/// Parses `NAMESPACE/QUEUE/SEQUENCE`. The queue name may contain slashes.
pub fn parse_handle(text: &str) -> Option<Handle> {
    let (namespace, rest) = text.split_once('/')?;
    let (queue, sequence) = rest.rsplit_once('/')?;
    Some(Handle { namespace: namespace.to_owned(), queue: queue.to_owned(), sequence: sequence.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> anyhow::Result<(String, Vec<u64>)> {
        let mut words = line.split_whitespace();
        let first = words.next().unwrap();
        sequences("default", first, &words.map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn parses_sequence_numbers_and_handles() {
        assert_eq!(parse("orders 7 8").unwrap(), ("orders".into(), vec![7, 8]));
        assert_eq!(parse("default/orders/7 default/orders/8").unwrap(), ("orders".into(), vec![7, 8]));
        assert_eq!(parse("default/a/b/7").unwrap(), ("a/b".into(), vec![7]));
        assert_eq!(parse("default/a/7 8").unwrap(), ("default/a/7".into(), vec![8]));
    }

    #[test]
    fn invalid_targets_are_explained() {
        assert!(parse("orders").unwrap_err().to_string().contains("default/orders/7"));
        assert!(parse("orders seven").unwrap_err().to_string().contains("`seven`"));
        assert!(parse("default/a/7 default/b/8").unwrap_err().to_string().contains("different queues"));
        assert!(parse("shop/a/7").unwrap_err().to_string().contains("--namespace shop"));
        assert_eq!(handle("shop", "shop/a/7", None).unwrap().sequence, 7);
        assert!(handle("default", "orders", None).is_err());
        assert_eq!(handle("default", "orders", Some(&"7".to_owned())).unwrap().sequence, 7);
    }
}
