//! The client of MySQL and MariaDB.
//!
//! `mysql_common` authenticates, and encodes and decodes packets. The clients that are built on it
//! open their own sockets.
//!
//! | module | job |
//! |---|---|
//! | `address`, `login` | open a connection |
//! | `packets` | splits and joins packets |
//! | `connection` | runs statements |
//! | `values` | converts parameters and results |

mod address;
mod connection;
mod login;
mod packets;
mod values;

pub use connection::Connection;

skep_outbound::define_sql_values! {
    #[derive(Clone, Copy)]
    Boolean(bool), Int8(i8), Int16(i16), Int32(i32), Int64(i64),
    Uint8(u8), Uint16(u16), Uint32(u32), Uint64(u64),
    Floating32(f32), Floating64(f64), Str(String), Binary(Vec<u8>);
    Other, Unsupported
}
