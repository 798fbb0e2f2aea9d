# One connection of Ruby's Redis client under load. The comment of failover.py describes the arguments and the output.

require "redis"

PAUSE_SECONDS = 0.005
_kind, prefix, *addresses = ARGV
$stdout.sync = true

# Sends a request and prints its result. Returns false if it fails.
def request(kind, number)
  reply = yield
  puts "#{Time.now.to_f} #{kind} #{number} #{reply}"
  true
rescue Redis::BaseError => error
  puts "#{Time.now.to_f} failed #{number} #{error.message}"
  false
end

sentinels = addresses.map { |address| address.split(":") }.map { |host, port| { host: host, port: port.to_i } }
redis = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master)
0.step do |number|
  key = "#{prefix}:#{number}"
  request("get", number) { redis.get(key) } if request("set", number) { redis.set(key, number) }
  sleep PAUSE_SECONDS
end
