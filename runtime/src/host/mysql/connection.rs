//! Runs prepared statements on one connection.

use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::named_params::ParsedNamedParams;
use mysql_common::packets::{
    ComStmtClose, ComStmtExecuteRequestBuilder, ComStmtSendLongData, StmtPacket,
};

use super::address::Address;
use super::login::Login;
use super::packets::{EOF, ERROR, FRAME_BYTES_MAX, OK, Packet, Packets, serialize};
use super::values::{self, ColumnFormat};
use crate::host::outbound::{
    self, Allowance, Dialer, Lease, OPEN_TIME_MAX, PoolKey, Pooled, Stream,
};
use crate::host::sql::types::{Column, DataType, Error, Value};
use crate::host::sql::{ALLOCATION_COST, CONNECTIONS_MAX, Database};
use crate::host::task::Task;

/// The columns of a result. The protocol counts a prepared statement's in 16 bits.
const COLUMNS_MAX: usize = u16::MAX as usize;
/// The bytes of a large parameter in one packet, which leave room for its header.
const LONG_DATA_BYTES: usize = FRAME_BYTES_MAX - 16;

pub(in crate::host) struct Connection {
    packets: Packets,
    login: Login,
    expected: Expected,
    /// The last statement, which the server holds until it is closed.
    statement: Option<u32>,
    /// The current result's columns.
    columns: Vec<ColumnFormat>,
}

/// The next packet from the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Nothing,
    /// The response to a prepare command.
    Statement,
    /// A definition in one of this many lists, which follow that response.
    Definitions(u8),
    /// The first packet of a result.
    Result,
    Column,
    Row,
}

impl Connection {
    async fn connect(dialer: &Dialer, address: Address) -> Result<Self, outbound::Error> {
        let endpoint = address.endpoint.clone();
        let open = async { Login::perform(dialer.connect(&endpoint).await?, address).await };
        let (packets, login) = endpoint.open_within(OPEN_TIME_MAX, open).await?;
        Ok(Self {
            packets,
            login,
            expected: Expected::Nothing,
            statement: None,
            columns: Vec::new(),
        })
    }

    /// Reads a packet and works out what follows it. Fails if the packet is an error.
    async fn receive(&mut self) -> Result<Packet, outbound::Error> {
        let packet = self.packets.receive().await?;
        let bytes = packet.bytes();
        let after_result = |status: Option<u16>| {
            let more = StatusFlags::SERVER_MORE_RESULTS_EXISTS.bits();
            status
                .map(|status| if status & more == 0 { Expected::Nothing } else { Expected::Result })
        };
        let next = match (self.expected, bytes.first().copied()) {
            (_, Some(ERROR)) => Some(Expected::Nothing),
            (Expected::Statement, _) => ParseBuf(bytes).parse(()).ok().map(|it: StmtPacket| {
                self.statement = Some(it.statement_id());
                Expected::definitions(
                    u8::from(it.num_params() > 0) + u8::from(it.num_columns() > 0),
                )
            }),
            (Expected::Definitions(lists), Some(EOF)) => Some(Expected::definitions(lists - 1)),
            (Expected::Result, Some(OK)) => after_result(status_of_ok(bytes)),
            (Expected::Result, _) => Some(Expected::Column),
            (Expected::Column, Some(EOF)) => Some(Expected::Row),
            (Expected::Row, Some(EOF)) => after_result(status_of_eof(bytes)),
            (same, _) => Some(same),
        };
        self.expected = next.ok_or_else(|| self.packets.unexpected())?;
        packet.check()?;
        Ok(packet)
    }

    /// Reads the rest of the response, and returns the server's error if it has one.
    async fn finish(&mut self) -> Result<(), outbound::Error> {
        while self.expected != Expected::Nothing {
            match self.receive().await {
                Ok(_) => {}
                Err(outbound::Error::TooLarge(_)) if self.expected == Expected::Row => {}
                Err(outbound::Error::TooLarge(_)) => return Err(self.packets.unexpected()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Like [`Self::finish`], for a response that no caller waits for.
    async fn skip_response(&mut self) -> Result<(), outbound::Error> {
        match self.finish().await {
            Err(outbound::Error::Server(_)) => Ok(()),
            result => result,
        }
    }

    /// Prepares a statement, and sends the command that runs it.
    async fn run(&mut self, text: String, parameters: Vec<Value>) -> Result<(), Error> {
        let command = prepare_command(text)?;
        self.skip_response().await?;
        if let Some(last) = self.statement.take() {
            self.packets.command(&serialize(&ComStmtClose::new(last))).await?;
        }
        self.packets.command(&command).await?;
        self.expected = Expected::Statement;
        let response = self.receive().await?;
        let statement: StmtPacket =
            ParseBuf(response.bytes()).parse(()).map_err(|_| self.packets.unexpected())?;
        self.finish().await?;
        if usize::from(statement.num_params()) != parameters.len() {
            let expected = statement.num_params();
            let text = format!("expected {expected} parameters but got {}", parameters.len());
            return Err(Error::QueryFailed(text));
        }
        let id = statement.statement_id();
        let parameters: Vec<_> = parameters.into_iter().map(values::encode).collect();
        let (command, is_long) = ComStmtExecuteRequestBuilder::new(id).build(&parameters);
        let command = serialize(&command);
        if is_long {
            self.send_long_data(id, &parameters).await?;
        }
        self.packets.command(&command).await?;
        self.expected = Expected::Result;
        Ok(())
    }

    /// Sends the strings of a statement whose parameters do not fit in one frame.
    async fn send_long_data(
        &mut self,
        statement: u32,
        parameters: &[mysql_common::Value],
    ) -> Result<(), outbound::Error> {
        for (index, parameter) in parameters.iter().enumerate() {
            let mysql_common::Value::Bytes(bytes) = parameter else { continue };
            // An empty string needs a packet too.
            for start in (0..=bytes.len()).step_by(LONG_DATA_BYTES) {
                let part = &bytes[start..bytes.len().min(start + LONG_DATA_BYTES)];
                let command = serialize(&ComStmtSendLongData::new(statement, index as u16, part));
                self.packets.command(&command).await?;
            }
        }
        Ok(())
    }
}

impl Expected {
    fn definitions(lists: u8) -> Self {
        if lists == 0 { Self::Nothing } else { Self::Definitions(lists) }
    }
}

/// As in Spin, `:name` stands for the next parameter, like `?`.
fn prepare_command(text: String) -> Result<Vec<u8>, Error> {
    let parsed = ParsedNamedParams::parse(text.as_bytes()).map_err(|_| {
        Error::QueryFailed("a statement cannot have both `?` and `:name` parameters".to_owned())
    })?;
    Ok([&[Command::COM_STMT_PREPARE as u8][..], parsed.query()].concat())
}

fn status_of_ok(packet: &[u8]) -> Option<u16> {
    let mut fields = ParseBuf(packet.get(1..)?);
    let _changed_rows = fields.checked_eat_lenenc_int()?;
    let _last_insert_id = fields.checked_eat_lenenc_int()?;
    fields.checked_eat_u16_le()
}

fn status_of_eof(packet: &[u8]) -> Option<u16> {
    ParseBuf(packet.get(3..)?).checked_eat_u16_le()
}

impl Database for Connection {
    type Value = Value;
    type Column = Column<DataType>;
    type Executed = ();
    type Error = Error;

    fn heap_size(value: &Value) -> usize {
        match value {
            Value::Str(text) => ALLOCATION_COST + text.len(),
            Value::Binary(bytes) => ALLOCATION_COST + bytes.len(),
            _ => 0,
        }
    }

    async fn open(task: &Task, text: &str) -> Result<Lease<Self>, outbound::Error> {
        let address = Address::parse(text)?;
        let dialer = Dialer::for_guest(task);
        dialer.check(&address.endpoint)?;
        let key = PoolKey::new(&[b"mysql", text.as_bytes()]);
        task.pool.lease(key, CONNECTIONS_MAX, Self::connect(&dialer, address)).await
    }

    async fn execute(&mut self, text: String, parameters: Vec<Value>) -> Result<(), Error> {
        self.run(text, parameters).await?;
        Ok(self.finish().await?)
    }

    async fn query(
        &mut self,
        text: String,
        parameters: Vec<Value>,
        result: &mut Allowance,
    ) -> Result<Vec<Column<DataType>>, Error> {
        self.run(text, parameters).await?;
        self.columns = Vec::new();
        self.receive().await?;
        let mut columns = Vec::new();
        while self.expected == Expected::Column {
            let packet = self.receive().await?;
            if self.expected == Expected::Row {
                return Ok(columns);
            }
            let column = values::column(packet.bytes()).filter(|_| columns.len() < COLUMNS_MAX);
            let (name, format) = column.ok_or_else(|| self.packets.unexpected())?;
            result.add(2 * ALLOCATION_COST + name.len())?;
            columns.push(Column { name, data_type: format.data_type });
            self.columns.push(format);
        }
        self.finish().await?;
        Ok(columns)
    }

    async fn next_row(&mut self, result: &mut Allowance) -> Result<Option<Vec<Value>>, Error> {
        // Spin reports a failure among the rows in this case.
        let other = |error: outbound::Error| Error::Other(error.to_string());
        if self.expected == Expected::Row {
            let packet = self.receive().await.map_err(other)?;
            if self.expected == Expected::Row {
                return values::row(packet.bytes(), &self.columns, result).map(Some);
            }
        }
        // Only the first result of a procedure is returned, but its later errors count.
        self.finish().await.map_err(other)?;
        Ok(None)
    }

    #[cfg(feature = "wasi-0-3")]
    async fn skip_rows(&mut self) -> Result<(), Error> {
        self.finish().await.map_err(|error| Error::Other(error.to_string()))
    }
}

impl Pooled for Connection {
    fn stream(&mut self) -> &mut Stream {
        &mut self.packets.stream
    }

    fn start_reset(&mut self) -> bool {
        self.statement = None;
        self.columns = Vec::new();
        std::mem::replace(&mut self.expected, Expected::Result) == Expected::Nothing
            && self.packets.command_now(Command::COM_RESET_CONNECTION as u8)
    }

    async fn finish_reset(&mut self) -> Result<(), outbound::Error> {
        self.finish().await?;
        self.login.repeat(&mut self.packets).await
    }

    /// The reset has made a round trip already.
    async fn ping(&mut self) -> Result<(), outbound::Error> {
        Ok(())
    }
}

impl Drop for Connection {
    /// The server logs a warning for a connection that ends without this command.
    fn drop(&mut self) {
        self.packets.command_now(Command::COM_QUIT as u8);
    }
}
