//! Tests with stores that `keytool` and `openssl` wrote.
