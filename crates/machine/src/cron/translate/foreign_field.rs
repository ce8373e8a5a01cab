//! Parses one field by the rules of another scheduler.

use crate::cron::dialect::CronDialect::{self, EventBridge, Kubernetes, Spring};
use crate::cron::error::CronError;
use crate::cron::field::Field;
use crate::cron::item::{Item, before_last_day};
use crate::cron::selection::Selection;

/// The largest `n` for which `L-n` exists in every month.
const SPRING_BEFORE_LAST_MAX: u32 = 27;

/// Returns the values that `text` selects in `dialect`, in Dwell's numbering.
pub fn parse(dialect: CronDialect, field: Field, text: &str) -> Result<Selection, CronError> {
    let parser = Parser { dialect, field, is_list: text.contains(',') };
    let parse_item = |item: &str| {
        let quoted = if item.is_empty() { text } else { item };
        parser.item(&item.to_ascii_uppercase()).map_err(|problem| CronError::item(field, quoted, problem))
    };
    Ok(Selection::new(field, &text.split(',').map(parse_item).collect::<Result<Vec<_>, _>>()?))
}

struct Parser {
    dialect: CronDialect,
    field: Field,
    is_list: bool,
}

impl Parser {
    fn item(&self, text: &str) -> Result<Item, String> {
        let special = match self.field {
            _ if self.dialect == Kubernetes => None,
            Field::DayOfMonth => self.special_date(text)?,
            Field::DayOfWeek => self.special_weekday(text)?,
            _ => None,
        };
        match special {
            Some(_) if self.is_list && self.field == Field::DayOfWeek && self.dialect.is_like_quartz() => {
                Err(format!("cannot be part of a list in {}", self.dialect))
            }
            Some(item) => Ok(item),
            None => self.range(text),
        }
    }

    fn special_date(&self, text: &str) -> Result<Option<Item>, String> {
        if let Some(offset) = text.strip_prefix("L-") {
            let item = before_last_day(offset)?;
            if self.dialect == Spring && !matches!(item, Item::LastDay { before: 1..=SPRING_BEFORE_LAST_MAX }) {
                return Err(format!("has no equivalent for Spring: use `L-1` to `L-{SPRING_BEFORE_LAST_MAX}`"));
            }
            return Ok(Some(item));
        }

        match text {
            "L" => Ok(Some(Item::LastDay { before: 0 })),
            "LW" => Ok(Some(Item::LastWorkday { before: 0 })),
            _ => text.strip_suffix('W').map(|day| self.value(day).map(Item::Workday)).transpose(),
        }
    }

    fn special_weekday(&self, text: &str) -> Result<Option<Item>, String> {
        if text == "L" && self.dialect.is_like_quartz() {
            return self.range("SAT").map(Some);
        }
        if let Some((day, nth)) = text.split_once('#') {
            let Some(nth @ 1..=5) = number(nth) else { return Err("needs a number from 1 to 5 after the `#`".into()) };
            return Ok(Some(Item::Nth { weekday: self.value(day)? % 7, nth }));
        }
        text.strip_suffix('L').map(|day| Ok(Item::LastOf { weekday: self.value(day)? % 7 })).transpose()
    }

    fn range(&self, text: &str) -> Result<Item, String> {
        let (base, step) = match text.split_once('/') {
            Some((base, step)) => (base, Some(self.step(base, step)?)),
            None => (text, None),
        };
        let (min, max) = match self.field {
            Field::DayOfWeek if self.dialect == Spring => (1, 7),
            Field::DayOfWeek => (0, 6),
            field => (field.min(), field.max()),
        };
        let (first, last) = match base.split_once('-') {
            Some((first, last)) => self.bounds(first, last)?,
            None if self.is_wildcard(base, step.is_some()) => (min, max),
            None => self.value(base).map(|first| (first, if step.is_some() { max } else { first }))?,
        };
        Ok(Item::Range { first, last, step: step.unwrap_or(1) })
    }

    fn is_wildcard(&self, base: &str, has_step: bool) -> bool {
        match base {
            "*" => true,
            "?" => self.dialect == Kubernetes || self.field.is_day() && !has_step && !self.is_list,
            "" => has_step && self.dialect.is_like_quartz(),
            _ => false,
        }
    }

    fn step(&self, base: &str, text: &str) -> Result<u32, String> {
        let Parser { dialect, field, .. } = *self;
        let step = number(text).filter(|step| *step > 0).ok_or("needs a positive number after the `/`")?;
        if !dialect.is_like_quartz() {
            Ok(step)
        } else if dialect == EventBridge && field == Field::DayOfWeek {
            Err("has a step, which EventBridge does not define for this field".into())
        } else if base.contains(char::is_alphabetic) {
            Err("is ambiguous, because Quartz ignores a step after a name: list the values that you mean".into())
        } else if step > field.max() {
            Err(format!("has a step larger than {}, the limit in {dialect}", field.max()))
        } else {
            Ok(step)
        }
    }

    fn bounds(&self, first: &str, last: &str) -> Result<(u32, u32), String> {
        let bounds = (self.value(first)?, self.value(last)?);
        let is_like_quartz = self.dialect.is_like_quartz();
        if is_like_quartz && number(first).is_some() != number(last).is_some() {
            return Err(format!("mixes a name and a number, which {} does not allow", self.dialect));
        }
        match bounds {
            // Spring's Sunday is 7, but can also start a range.
            (7, last @ ..7) if self.field == Field::DayOfWeek => Ok((0, last)),
            (first, last) if first > last && !is_like_quartz => {
                Err(format!("ends before it starts, which {} does not allow", self.dialect))
            }
            bounds => Ok(bounds),
        }
    }

    /// Parses a number or an abbreviated name. Monday is returned as 1 in every dialect.
    fn value(&self, text: &str) -> Result<u32, String> {
        let Parser { dialect, field, .. } = *self;
        if let Some(value) = field.named(text).filter(|value| field.short_name(*value).as_deref() == Some(text)) {
            return Ok(if dialect == Spring && value == 0 { 7 } else { value });
        }
        let (min, max, offset) = match field {
            Field::DayOfWeek if dialect.is_like_quartz() => (1, 7, 1),
            Field::DayOfWeek if dialect == Kubernetes => (0, 6, 0),
            _ => (field.min(), field.max(), 0),
        };
        let value = number(text).filter(|value| (min..=max).contains(value));
        value.map(|value| value - offset).ok_or_else(|| {
            let names = field.short_name(1).map(|name| format!(" or names such as `{name}`")).unwrap_or_default();
            format!("is not valid in the {dialect} dialect, in which values are {min} to {max}{names}")
        })
    }
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}
