evo:
  llm_models: ["@shinka_model@"] # the key is in OPENAI_API_KEY
  embedding_model: null
  use_text_feedback: true
  # Programs are short, so the model writes each one as a whole.
  patch_types: [full, cross]
  patch_type_probs: [0.8, 0.2]
job:
  time: "00:10:00"
max_evaluation_jobs: 1 # `swarmlab evaluate` uses all processors
