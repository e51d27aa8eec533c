// Command mysql is the program of docs/mysql.md. It adds 10 to an invoice in two transactions, and
// loses no update, however many copies run at once. It needs this table:
//
//	CREATE TABLE invoices (id bigint PRIMARY KEY, total bigint NOT NULL);
//	INSERT INTO invoices VALUES (17, 100);
//
// Run it like this:
//
//	MYSQL_DSN='app:secret@tcp(localhost:3306)/shop' go -C examples run ./mysql
package main
