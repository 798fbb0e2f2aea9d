module failover

go 1.18

require github.com/redis/go-redis/v9 v9.14.0
