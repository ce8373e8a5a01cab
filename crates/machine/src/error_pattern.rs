//! Reduces an error to a pattern, which is the same for errors that differ only in numbers or IDs.
//!
//! Commands select messages by the hash of a pattern, so a change to these rules changes the stored format.

const WILDCARD: char = '*';

/// Replaces the numbers, IDs and email addresses in `error` with `*`. A run of them, such as a date, an IP address or a
/// list, becomes a single `*`. An HTTP status is kept.
pub(crate) fn error_pattern(error: &str) -> String {
    let mut pattern = String::with_capacity(error.len());
    let mut rest = error.trim();
    let mut previous = "";
    let mut follows_wildcard = false;
    while let Some(start) = rest.find(is_word_character) {
        let (gap, tail) = rest.split_at(start);
        let word = first_word(tail);
        let varies = is_variable(word) && !is_http_status(previous, gap, word);
        if !(varies && follows_wildcard && gap.chars().all(|it| " .,:/'\"".contains(it))) {
            pattern.push_str(gap);
            if varies { pattern.push(WILDCARD) } else { pattern.push_str(word) }
        }
        rest = &tail[word.len()..];
        previous = word;
        follows_wildcard = varies;
    }
    pattern + rest
}

/// Other scripts are not part of words, because some of them put no space around a number.
fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_-+µ".contains(character)
}

/// Returns the word or email address with which `text` starts.
fn first_word(text: &str) -> &str {
    let until = |also: &str| text.split(|it| !is_word_character(it) && !also.contains(it)).next().unwrap_or(text);
    // An address has at most 64 bytes before the `@`. The limit keeps the cost linear in the length of the text.
    let after_name = text.chars().take(65).find(|it| !is_word_character(*it) && *it != '.');
    if after_name == Some('@') { until(".@").trim_end_matches('.') } else { until("") }
}

/// Returns whether `word` is a status with a label, as in `HTTP 404` or `status=503`.
fn is_http_status(label: &str, gap: &str, word: &str) -> bool {
    matches!(word.as_bytes(), [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'])
        && ["http", "status", "code", "status_code"].iter().any(|it| label.eq_ignore_ascii_case(it))
        && gap.chars().all(|it| " :=\"".contains(it))
}

fn is_variable(word: &str) -> bool {
    // The name of a type, such as `S3UploadError`, is what tells errors apart.
    if word.ends_with("Error") || word.ends_with("Exception") {
        return false;
    }
    word.contains(|it: char| it.is_ascii_digit() || it == '@') || is_random_letters(word)
}

/// Returns whether a word looks like a random ID that happens to have no digits.
fn is_random_letters(word: &str) -> bool {
    let (prefix, suffix) = word.rsplit_once(['_', '-']).unwrap_or(("", word));
    let is_hexadecimal = suffix.len() >= 6 && suffix.bytes().all(|it| it.is_ascii_hexdigit());
    let capitals = |text: &str| text.bytes().filter(u8::is_ascii_uppercase).count();
    let is_prefixed = !prefix.is_empty() && capitals(prefix) == 0 && suffix.len() >= 8 && capitals(suffix) >= 2;
    let is_hump = |pair: &&[u8]| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    let humps = word.as_bytes().windows(2).filter(is_hump).count();
    is_hexadecimal || is_prefixed || word.len() >= 12 && humps >= 2 && capitals(word) * 3 >= word.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_become_wildcards() {
        for value in [
            "7",
            "-1,200.50",
            "12.5µs",
            "1, 2, 3",
            "order-42",
            "0xdeadbeef",
            "fbacedae",
            "abcdefab-abcd-4def-afaf-0242ac120002",
            "01ARZ3NDEKTSV4RRFFQ69G5FAV",
            "cus_NffrFeUfNVxHib",
            "xKqPzLmWvBtRyNcD",
            "10.0.0.17:5432",
            "2027-01-01T22:17:01.5+05:45",
            "ada.lovelace@example.com",
        ] {
            assert_eq!(error_pattern(&format!("for {value} declined ({value}).")), "for * declined (*).");
        }
        assert_eq!(error_pattern("GET /orders/17/items?page=2"), "GET /orders/*/items?page=*");
        assert_eq!(error_pattern("订单42支付失败"), "订单*支付失败");
    }

    #[test]
    fn http_statuses_are_kept() {
        for (error, pattern) in [
            ("HTTP 404: no order 404", "HTTP 404: no order *"),
            ("HTTP 500: 17", "HTTP 500: *"),
            ("failed with status code 429", "failed with status code 429"),
            ("id=123 status=503", "id=* status=503"),
            ("http://192.168.0.1/status/200, code 4711", "http://*/status/*, code *"),
        ] {
            assert_eq!(error_pattern(error), pattern);
        }
    }

    #[test]
    fn words_and_type_names_are_kept() {
        for error in [
            "",
            "S3UploadError: bad feed",
            "java.io.IOException: ECONNREFUSED",
            "XMLHttpRequest in getCustomerAddress - card_declined, DEADLINE_EXCEEDED",
        ] {
            assert_eq!(error_pattern(error), error);
        }
    }
}
