-- Creates the tables of one run, in the schema that the variable `run` names.
SET client_min_messages = warning;
DROP SCHEMA IF EXISTS :run CASCADE;
CREATE SCHEMA :run;
SET search_path = :run;

CREATE TABLE orders (id text PRIMARY KEY);
CREATE TABLE inbox (id text PRIMARY KEY);
CREATE TABLE invoices (id text NOT NULL);
CREATE TABLE postings (id text NOT NULL);
CREATE TABLE offsets (partition integer PRIMARY KEY, next_offset bigint NOT NULL);
