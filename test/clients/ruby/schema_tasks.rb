# Does what db:schema:dump and db:test:prepare do, with the file that SCHEMA names.
require "active_record"
require "fileutils"

# snippet: testing.md#rails

shared = { adapter: "postgresql", template: "shop_template" }
ActiveRecord::Base.configurations = { development: shared.merge(database: "shop"), test: shared.merge(database: "shop_test") }
development, test = ActiveRecord::Base.configurations.configs_for
format = ENV.fetch("SCHEMA").end_with?(".rb") ? :ruby : :sql
tasks = ActiveRecord::Tasks::DatabaseTasks
tasks.db_dir = "."

ActiveRecord::Base.establish_connection(development)
tasks.dump_schema(development, format)
2.times do
  ActiveRecord::Base.establish_connection(test)
  tasks.purge(test)
  tasks.load_schema(test, format)
end
