//! Formats the values of a row change, and corrects those that the library misreads.

use std::io;

use mysql_async::binlog::BinlogVersion;
use mysql_async::binlog::events::{BinlogEventHeader, Event, TableMapEvent};
use mysql_async::binlog::row::BinlogRow;
use mysql_async::binlog::value::BinlogValue;
use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::{Column, Value};
use mysql_common::collations::{Collation, CollationId};
use mysql_common::misc::lenenc_int_len;

/// The columns of a table, as the library should read them.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) map: TableMapEvent<'static>,
    /// The columns of the types `TIME(1)` and `TIME(2)`, whose negative values overflow in the library. It reads them as
    /// `TIMESTAMP` instead, which yields their four bytes.
    short_times: Vec<usize>,
}

impl Table {
    pub(super) fn new(event: &Event, map: &TableMapEvent<'_>) -> io::Result<Self> {
        let (mut bytes, mut short_times) = (Vec::new(), Vec::new());
        event.write(BinlogVersion::Version4, &mut bytes)?;
        let metadata: Vec<_> = (0..map.columns_count() as usize)
            .map(|index| map.get_column_metadata(index).unwrap_or_default())
            .collect();
        // The ID and the flags have 8 bytes, and each name has a length and a terminator.
        let names = map.database_name_raw().len() + map.table_name_raw().len();
        let types = BinlogEventHeader::LEN + 12 + names + lenenc_int_len(map.columns_count()) as usize;
        let mut offset = types + metadata.len() + lenenc_int_len(metadata.concat().len() as u64) as usize;
        for (index, own) in metadata.iter().enumerate() {
            if let Ok([kind, digits @ (1 | 2)]) = bytes.get_disjoint_mut([types + index, offset])
                && *kind == ColumnType::MYSQL_TYPE_TIME2 as u8
            {
                (*kind, *digits) = (ColumnType::MYSQL_TYPE_TIMESTAMP2 as u8, 0);
                short_times.push(index);
            }
            offset += own.len();
        }
        let map = Event::read(event.fde(), bytes.as_slice())?
            .read_event::<TableMapEvent<'_>>()?
            .into_owned();
        Ok(Self { map, short_times })
    }

    /// `name=value` for the columns of a row image, whose positions in the table are `indexes`.
    pub(super) fn describe_row(
        &self,
        row: BinlogRow,
        indexes: impl Iterator<Item = usize>,
        names: &[String],
    ) -> Vec<String> {
        let describe = |((column, value), index): ((&Column, _), usize)| {
            let logged = Some(column.name_str().into_owned()).filter(|name| *name != format!("@{index}"));
            let name = logged
                .or_else(|| names.get(index).cloned())
                .unwrap_or_else(|| format!("@{}", index + 1));
            let text = match value {
                BinlogValue::JsonDiff(changes) if changes.is_empty() => return None,
                BinlogValue::Value(Value::Bytes(digits)) if self.short_times.contains(&index) => {
                    describe_short_time(&digits)?
                }
                BinlogValue::Value(_) | BinlogValue::Jsonb(_) | BinlogValue::JsonDiff(_) => {
                    describe_value(column, value)
                }
            };
            Some(format!("{name}={text}"))
        };
        row.columns()
            .iter()
            .zip(row.unwrap())
            .zip(indexes)
            .filter_map(describe)
            .collect()
    }
}

/// The bytes are a biased number whose bits are the hours, minutes, seconds and hundredths.
fn describe_short_time(digits: &[u8]) -> Option<String> {
    let number = (String::from_utf8_lossy(digits).parse::<i64>().ok()? & 0xffff_ffff) - 0x8000_0000;
    let (sign, bits) = (if number < 0 { "-" } else { "" }, number.abs());
    Some(format!(
        "'{sign}{:02}:{:02}:{:02}.{:02}'",
        bits >> 20,
        bits >> 14 & 63,
        bits >> 8 & 63,
        bits & 255
    ))
}

fn describe_value(column: &Column, value: BinlogValue<'_>) -> String {
    match value {
        BinlogValue::Value(value) => describe_scalar(column, value),
        BinlogValue::Jsonb(json) => match json.parse() {
            Ok(json) => format!("'{}'", serde_json::Value::from(json)),
            Err(error) => format!("(unreadable JSON: {error})"),
        },
        BinlogValue::JsonDiff(changes) => {
            let changes = changes.iter().map(|change| {
                let new = change
                    .value()
                    .map(|new| describe_value(column, BinlogValue::Jsonb(new.clone())));
                format!(
                    "{:?} {} {}",
                    change.operation(),
                    change.path_str(),
                    new.unwrap_or_default()
                )
            });
            format!("({})", changes.collect::<Vec<_>>().join("; "))
        }
    }
}

fn describe_scalar(column: &Column, value: Value) -> String {
    let is_signed = !column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let is_utf8 = Collation::from(CollationId::from(column.character_set()))
        .charset()
        .starts_with("utf8");
    match (column.column_type(), value) {
        // The library neither extends the sign of a 24-bit integer nor knows the zero year.
        (ColumnType::MYSQL_TYPE_INT24, Value::Int(number)) if is_signed => (number << 40 >> 40).to_string(),
        (ColumnType::MYSQL_TYPE_YEAR, Value::Bytes(year)) if year == b"1900" => "'0000'".to_owned(),
        (ColumnType::MYSQL_TYPE_TIMESTAMP2, Value::Bytes(seconds)) => {
            format!("FROM_UNIXTIME({})", String::from_utf8_lossy(&seconds))
        }
        (ColumnType::MYSQL_TYPE_BIT, Value::Bytes(bytes)) => to_number(bytes.iter()).to_string(),
        (ColumnType::MYSQL_TYPE_SET, Value::Bytes(bytes)) => to_number(bytes.iter().rev()).to_string(),
        (_, Value::Bytes(bytes)) if !is_utf8 && (!bytes.is_ascii() || bytes.contains(&0)) => bytes
            .iter()
            .fold("0x".to_owned(), |text, byte| text + &format!("{byte:02X}")),
        (_, value) => value.as_sql(false),
    }
}

fn to_number<'a>(big_endian: impl Iterator<Item = &'a u8>) -> u64 {
    big_endian.fold(0, |number, byte| number << 8 | u64::from(*byte))
}
