@INCLUDE upgrade/retired.sql

@INCLUDE upgrade/retire.sql

retired_rights := outbox._drop_retired();
