-- Lists the recorded cleaners. No parameters. Rows: name, settings as JSON. Index: none, there are few.
select name, policy::text from {{schema}}.retention_cleaner order by name
