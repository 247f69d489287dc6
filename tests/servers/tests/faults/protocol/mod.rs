//! Tests which commands the client sends, and how it handles unexpected replies.

mod commands;
mod error_replies;
mod reply_limits;
