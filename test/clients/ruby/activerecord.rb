require "active_record"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
class Order < ActiveRecord::Base; end

# snippet: clients.md#activerecord
