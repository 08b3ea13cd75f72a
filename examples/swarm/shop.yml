# A made-up swarm with `docker stats` logs; see `swarmlab help simulate-your-cluster`.
services:
  web: {image: shop/web, deploy: {replicas: 4}}
  db: {image: postgres, volumes: ["data:/var/lib/postgresql/data"]}
volumes:
  data:
