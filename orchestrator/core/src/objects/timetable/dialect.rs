//! Translates the syntax of robfig/cron, which swarm-cronjob uses, for croner.

/// Rewrites the parts of an expression that croner refuses, or reads differently. `None` if a field
/// has only commas: croner accepts that, although no time matches it.
pub(super) fn normalize(expression: &str) -> Option<String> {
    let expression = expression.to_ascii_uppercase().replace('?', "*");
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let normalized = fields.iter().enumerate().map(|(index, field)| {
        let items = field.split(',').filter(|item| !item.is_empty());
        // If both day fields are restricted, either may match. A wildcard is no restriction,
        // however it is spelled.
        if items.clone().any(is_wildcard) {
            return Some("*".to_owned());
        }
        let is_weekday = index + 1 == fields.len();
        let rewrite = if is_weekday { weekdays } else { str::to_owned };
        let items: Vec<String> = items.map(rewrite).collect();
        (!items.is_empty()).then(|| items.join(","))
    });
    Some(normalized.collect::<Option<Vec<_>>>()?.join(" "))
}

fn is_wildcard(item: &str) -> bool {
    let step = item.strip_prefix("*/");
    item == "*" || step.is_some_and(|step| step.parse() == Ok(1_u8))
}

/// Ends the week on Saturday. For croner, Sunday is also its last day.
fn weekdays(item: &str) -> String {
    let (range, step) = item.split_at(item.find('/').unwrap_or(item.len()));
    match range {
        "SUN-SUN" | "0-SUN" => format!("0-0{step}"),
        "" | "7" => item.to_owned(),
        _ if step.is_empty() || range.contains(['-', '*']) => item.to_owned(),
        first => format!("{first}-6{step}"),
    }
}
